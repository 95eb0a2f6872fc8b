//! A page of a list, whose objects are decoded one at a time.
//!
//! A decoded pod takes about ten times the memory of its JSON, so a page keeps the text.

use kube::core::ListMeta;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

/// One response to a list request.
#[derive(Debug, Deserialize)]
pub struct Page {
    #[serde(default)]
    metadata: ListMeta,
    /// May be null, but not absent: another kind of response must not count as an empty list.
    #[serde(deserialize_with = "Option::deserialize")]
    items: Option<Vec<Box<RawValue>>>,
}

impl Page {
    /// Passes each object to `visit`, and returns the token of the next page, if there is one.
    pub fn decode<T: DeserializeOwned>(
        self,
        mut visit: impl FnMut(T),
    ) -> kube::Result<Option<String>> {
        for item in self.items.into_iter().flatten() {
            visit(serde_json::from_str(item.get()).map_err(kube::Error::SerdeError)?);
        }
        Ok(self.metadata.continue_.filter(|token| !token.is_empty()))
    }
}

#[cfg(test)]
mod tests {
    use super::Page;

    fn decode(text: &str) -> (Vec<u8>, kube::Result<Option<String>>) {
        let (page, mut items): (Page, _) = (serde_json::from_str(text).unwrap(), Vec::new());
        let next = page.decode(|item| items.push(item));
        (items, next)
    }

    #[test]
    fn objects_are_decoded_one_at_a_time_and_an_invalid_one_fails_the_list() {
        let (items, next) = decode(r#"{"metadata": {}, "items": [1, "two", 3]}"#);
        assert_eq!(items, [1]);
        next.unwrap_err();
    }

    #[test]
    fn a_response_without_items_is_not_a_list() {
        serde_json::from_str::<Page>(r#"{"metadata": {}}"#).unwrap_err();
    }

    #[test]
    fn only_a_token_with_text_continues_the_list() {
        let next = |text| decode(text).1.unwrap();
        assert_eq!(
            next(r#"{"metadata": {"continue": ""}, "items": null}"#),
            None
        );
        assert_eq!(
            next(r#"{"metadata": {"continue": "a"}, "items": []}"#).unwrap(),
            "a"
        );
    }
}
