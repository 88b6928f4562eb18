//! Decides which requests get an answer. Other pages in the same browser, and other users of this computer, can neither
//! read nor use the dashboard.

use std::sync::{Mutex, PoisonError};

use anyhow::{Result, anyhow};
use hyper::header::{AUTHORIZATION, HOST, HeaderMap, HeaderName, ORIGIN};
use hyper::{Method, StatusCode};

const SEC_FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

#[derive(Debug)]
pub struct Guard {
    port: u16,
    token: String,
    /// Works once. Other users can read the address with which a browser was started.
    ticket: Mutex<Option<String>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// The dashboard changes nothing.
    Method,
    /// The `Host` header has another name, for example after DNS rebinding.
    Host,
    /// Another page has sent the request.
    Origin,
    Token,
}

impl Refusal {
    pub(crate) const fn status(self) -> StatusCode {
        match self {
            Self::Method => StatusCode::METHOD_NOT_ALLOWED,
            Self::Host | Self::Origin => StatusCode::FORBIDDEN,
            Self::Token => StatusCode::UNAUTHORIZED,
        }
    }
}

impl Guard {
    pub fn new(port: u16) -> Result<Self> {
        Ok(Self { port, token: random()?, ticket: Mutex::new(Some(random()?)) })
    }

    /// The page's address with the token. Browsers never send the part after `#`.
    pub fn address(&self) -> String {
        format!("http://127.0.0.1:{}/#{}", self.port, self.token)
    }

    /// An address that works once.
    pub fn single_use_address(&self) -> Option<String> {
        let ticket = self.ticket.lock().unwrap_or_else(PoisonError::into_inner);
        Some(format!("http://127.0.0.1:{}/#{}", self.port, ticket.as_ref()?))
    }

    /// Checks a request for the page itself, which contains no data.
    pub(crate) fn check(&self, method: &Method, headers: &HeaderMap) -> Result<(), Refusal> {
        if !matches!(*method, Method::GET | Method::HEAD) {
            return Err(Refusal::Method);
        }
        let hosts = [format!("127.0.0.1:{}", self.port), format!("localhost:{}", self.port)];
        let host = only(headers, &HOST).filter(|host| hosts.iter().any(|own| own == host));
        let host = host.ok_or(Refusal::Host)?;
        let is_own = |origin: &str| origin.strip_prefix("http://") == Some(host);
        if headers.contains_key(ORIGIN) && !only(headers, &ORIGIN).is_some_and(is_own) {
            return Err(Refusal::Origin);
        }
        Ok(())
    }

    /// Checks a request for data.
    pub(crate) fn check_data(&self, method: &Method, headers: &HeaderMap) -> Result<(), Refusal> {
        self.check_page(method, headers)?;
        if is_same(key(headers)?, &self.token) { Ok(()) } else { Err(Refusal::Token) }
    }

    /// Returns the token for a key from an address.
    pub(crate) fn redeem(&self, method: &Method, headers: &HeaderMap) -> Result<&str, Refusal> {
        self.check_page(method, headers)?;
        let key = key(headers)?;
        let mut ticket = self.ticket.lock().unwrap_or_else(PoisonError::into_inner);
        let is_valid = is_same(key, &self.token) || ticket.take_if(|ticket| is_same(key, ticket)).is_some();
        if is_valid { Ok(&self.token) } else { Err(Refusal::Token) }
    }

    /// Checks that the own page has sent the request, or no browser.
    fn check_page(&self, method: &Method, headers: &HeaderMap) -> Result<(), Refusal> {
        self.check(method, headers)?;
        let site = only(headers, &SEC_FETCH_SITE);
        if headers.contains_key(SEC_FETCH_SITE) && site != Some("same-origin") {
            return Err(Refusal::Origin);
        }
        Ok(())
    }
}

/// The value of a header that occurs once.
fn only<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a str> {
    let mut values = headers.get_all(name).iter();
    let value = values.next()?;
    values.next().is_none().then(|| value.to_str().ok())?
}

fn key(headers: &HeaderMap) -> Result<&str, Refusal> {
    only(headers, &AUTHORIZATION).and_then(|value| value.strip_prefix("Bearer ")).ok_or(Refusal::Token)
}

/// Takes the same time for all texts of a length.
fn is_same(a: &str, b: &str) -> bool {
    a.len() == b.len() && a.bytes().zip(b.bytes()).fold(0, |found, (a, b)| found | (a ^ b)) == 0
}

fn random() -> Result<String> {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).map_err(|error| anyhow!("reading random numbers: {error}"))?;
    Ok(bytes.iter().map(|byte| format!("{byte:02x}")).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    const PORT: u16 = 4000;

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in pairs {
            headers.append(HeaderName::from_static(name), value.parse().unwrap());
        }
        headers
    }

    #[test]
    fn only_the_own_page_with_the_token_gets_data() {
        let guard = Guard::new(PORT).unwrap();
        let bearer = format!("Bearer {}", guard.token);
        let check = |more: &[(&'static str, &str)]| guard.check_data(&Method::GET, &headers(more));
        let (host, token) = (("host", "127.0.0.1:4000"), ("authorization", bearer.as_str()));
        assert_eq!(check(&[host, token]), Ok(()));
        let own = [("origin", "http://127.0.0.1:4000"), ("sec-fetch-site", "same-origin")];
        assert_eq!(check(&[&[host, token], &own[..]].concat()), Ok(()));
        assert_eq!(check(&[("host", "localhost:4000"), token]), Ok(()));

        for host in [
            "evil.example",
            "evil.example:4000",
            "127.0.0.1",
            "127.0.0.1:4001",
            "127.0.0.1:4000.evil.example",
            "",
        ] {
            assert_eq!(check(&[("host", host), token]), Err(Refusal::Host), "{host}");
        }
        assert_eq!(check(&[token]), Err(Refusal::Host));
        assert_eq!(check(&[host, host, token]), Err(Refusal::Host));
        for origin in [
            "http://evil.example",
            "null",
            "http://127.0.0.1:4001",
            "https://127.0.0.1:4000",
            "http://localhost:4000",
        ] {
            assert_eq!(check(&[host, token, ("origin", origin)]), Err(Refusal::Origin), "{origin}");
        }
        for site in ["cross-site", "same-site", "none"] {
            assert_eq!(check(&[host, token, ("sec-fetch-site", site)]), Err(Refusal::Origin), "{site}");
        }
        let wrong = format!("Bearer {}", "0".repeat(64));
        for value in [wrong.as_str(), "Bearer ", &bearer[..70], &guard.token] {
            assert_eq!(check(&[host, ("authorization", value)]), Err(Refusal::Token), "{value}");
        }
        assert_eq!(check(&[host]), Err(Refusal::Token));
    }

    #[test]
    fn nothing_can_be_changed() {
        let guard = Guard::new(PORT).unwrap();
        for method in [Method::POST, Method::PUT, Method::DELETE, Method::OPTIONS] {
            assert_eq!(guard.check(&method, &headers(&[("host", "127.0.0.1:4000")])), Err(Refusal::Method));
        }
    }

    #[test]
    fn the_address_for_the_browser_works_once() {
        let guard = Guard::new(PORT).unwrap();
        let redeem = |address: &str| {
            let bearer = format!("Bearer {}", address.split_once('#').unwrap().1);
            guard.redeem(&Method::GET, &headers(&[("host", "127.0.0.1:4000"), ("authorization", &bearer)]))
        };
        let once = guard.single_use_address().unwrap();
        assert_ne!(once, guard.address());
        assert_eq!(redeem(&once), Ok(guard.token.as_str()));
        assert_eq!(redeem(&once), Err(Refusal::Token));
        assert_eq!(redeem(&guard.address()), redeem(&guard.address()));
        assert!(redeem(&guard.address()).is_ok());
    }
}
