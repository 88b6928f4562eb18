//! Requests that have changed the machine, or have read what a reader may not.

use crate::{Role, wire};

wire! {
    #[derive(Eq)]
    pub struct AuditLog {
        /// Oldest first
        pub entries: Vec<AuditEntry>,
        /// Lines that a full or slow disk has not taken since apid started. The log of apid has them
        #[serde(default)]
        pub unwritten: u64,
    }

    #[derive(Eq)]
    pub struct AuditEntry {
        /// By the machine's clock (RFC 3339)
        pub time: String,
        /// Common name of the client's certificate
        pub client: String,
        pub role: Option<Role>,
        /// Serial number of the certificate, in hexadecimal
        pub certificate: String,
        pub address: String,
        /// Path of the request
        pub request: String,
        /// The request's main values
        pub details: String,
        /// `ok`, or the error. Absent if the machine or the connection has ended before
        pub outcome: Option<String>,
    }
}
