//! Builds the parameters of a call of EC2's Query API.

use muster_aws::Xml;
use muster_provider::Tags;

#[derive(Clone)]
pub(crate) struct Query {
    pub(crate) action: &'static str,
    pub(crate) pairs: Vec<(String, String)>,
    filters: usize,
    tagged: usize,
}

impl Query {
    pub(crate) fn new(action: &'static str) -> Self {
        Self { action, pairs: Vec::new(), filters: 0, tagged: 0 }.with("Action", action).with("Version", "2016-11-15")
    }

    pub(crate) fn with(mut self, key: impl Into<String>, value: impl std::fmt::Display) -> Self {
        self.pairs.push((key.into(), format!("{value}")));
        self
    }

    pub(crate) fn with_some(self, key: &str, value: Option<impl std::fmt::Display>) -> Self {
        value.into_iter().fold(self, |query, value| query.with(key, value))
    }

    pub(crate) fn list(self, key: &str, values: &[impl std::fmt::Display]) -> Self {
        values.iter().zip(1..).fold(self, |query, (value, number)| query.with(format!("{key}.{number}"), value))
    }

    /// Matches any of the values. All filters of a query must match.
    pub(crate) fn filter(mut self, name: &str, values: &[impl std::fmt::Display]) -> Self {
        self.filters += 1;
        let key = format!("Filter.{}", self.filters);
        self.with(format!("{key}.Name"), name).list(&format!("{key}.Value"), values)
    }

    pub(crate) fn having_tag(self, key: &str, value: &str) -> Self {
        self.filter(&format!("tag:{key}"), &[value])
    }

    /// Tags the resources of this type that the call creates.
    pub(crate) fn tagging(mut self, resource: &str, tags: &Tags) -> Self {
        self.tagged += 1;
        let key = format!("TagSpecification.{}", self.tagged);
        self.with(format!("{key}.ResourceType"), resource).tags(&format!("{key}.Tag"), tags)
    }

    pub(crate) fn tags(self, key: &str, tags: &Tags) -> Self {
        tags.iter().zip(1..).fold(self, |query, ((name, value), number)| {
            query.with(format!("{key}.{number}.Key"), name).with(format!("{key}.{number}.Value"), value)
        })
    }
}

pub(crate) fn tags_of(resource: &Xml) -> Tags {
    resource.items("tagSet").iter().map(|tag| (tag.text("key").to_owned(), tag.text("value").to_owned())).collect()
}

pub(crate) fn one_tag(key: &str, value: &str) -> Tags {
    Tags::from([(key.to_owned(), value.to_owned())])
}
