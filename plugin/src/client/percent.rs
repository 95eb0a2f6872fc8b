//! Percent-encodes values for use in URLs.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

/// Every character that is not unreserved in RFC 3986 (section 2.3), including the slash.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~');

/// Percent-encodes a query's value, or one segment of a path.
pub fn encode(value: &str) -> String {
    utf8_percent_encode(value, RESERVED).to_string()
}

#[cfg(test)]
mod tests {
    use super::encode;

    #[test]
    fn reserved_url_characters_are_escaped() {
        assert_eq!(
            encode("a/b?c=d&e#f+g%h i"),
            "a%2Fb%3Fc%3Dd%26e%23f%2Bg%25h%20i"
        );
        assert_eq!(encode("A-z_0.9~"), "A-z_0.9~");
        assert_eq!(encode("ü:\n"), "%C3%BC%3A%0A");
    }
}
