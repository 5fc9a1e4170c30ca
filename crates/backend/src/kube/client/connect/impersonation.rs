//! Builds the headers that make requests act as another user.
//!
//! kube would add them itself, but accepts only ASCII. kubectl and the API server accept any UTF-8 name.

use ::kube::config::AuthInfo;
use http::{HeaderName, HeaderValue};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

/// What is escaped in the key of an extra field, which becomes part of a header's name.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');

/// Removes the impersonation settings from `user`, and returns them as headers.
pub(super) fn take_headers(user: &mut AuthInfo) -> Result<Vec<(HeaderName, HeaderValue)>, http::Error> {
    let mut headers = Vec::new();
    if let Some(name) = user.impersonate.take() {
        headers.push(header("user", &name)?);
    }
    if let Some(uid) = user.impersonate_uid.take() {
        headers.push(header("uid", &uid)?);
    }
    for group in user.impersonate_groups.take().unwrap_or_default() {
        headers.push(header("group", &group)?);
    }

    for (key, values) in user.impersonate_user_extra.take().unwrap_or_default() {
        let field = format!("extra-{}", utf8_percent_encode(&key, ESCAPED));
        for value in values {
            headers.push(header(&field, &value)?);
        }
    }
    Ok(headers)
}

fn header(field: &str, value: &str) -> Result<(HeaderName, HeaderValue), http::Error> {
    Ok((HeaderName::try_from(format!("impersonate-{field}"))?, HeaderValue::from_bytes(value.as_bytes())?))
}
