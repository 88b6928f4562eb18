//! Answers of a Tang server.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use disk::encryption::tang::{is_advertisement, is_point};
use serde_json::json;

/// Of a key with the coordinates `AA`, which are no point of the curve.
const THUMBPRINT: &str = "tnn1QjHETXspchRLieJVzjzpKaBz8LvTRH0Jk08gcSg";

pub(super) fn run(input: &[u8]) {
    let _ = is_point(input);
    let signed =
        json!({ "payload": BASE64.encode(input), "protected": "e30", "signature": "AA" }).to_string();
    for answer in [input, signed.as_bytes()] {
        assert!(!is_advertisement(answer, THUMBPRINT), "keys without a valid signature were accepted");
    }
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let keys = json!({ "keys": (["ES512", "ECMR"].map(|algorithm| json!({ "alg": algorithm, "x": "AA", "y": "AA" }))) });
    let signed = json!({ "payload": BASE64.encode(keys.to_string()), "signatures": [{ "protected": "e30", "signature": "" }] });
    let point = json!({ "x": BASE64.encode([1; 66]), "y": BASE64.encode([1; 66]) });
    [keys, signed, point].map(|seed| seed.to_string().into_bytes()).into()
}
