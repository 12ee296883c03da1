//! Lets commands that create nothing read files for providers that only another program has.

use std::sync::Arc;

use async_trait::async_trait;
use muster_app::error::Failure;
use muster_doc::{Diagnostic, Severity, Tree, codes};
use muster_engine::compile::Compiled;
use muster_provider::{Factory, OpenContext, Provider, ProviderError};

use crate::context::Context;

struct Missing(&'static str);

#[async_trait]
impl Factory for Missing {
    fn name(&self) -> &'static str {
        self.0
    }

    fn check(&self, _block: Option<&Tree>) -> Vec<Diagnostic> {
        Vec::new()
    }

    async fn open(&self, _context: OpenContext) -> Result<Arc<dyn Provider>, ProviderError> {
        Err(ProviderError::permanent("open", format!("there is no provider `{}`", self.0)))
    }
}

impl Context {
    /// Compiles a file with the available providers, or else also with those of other programs, which then cause a warning.
    pub fn allowing_missing_providers(
        &self,
        compile: impl Fn(&[Arc<dyn Factory>]) -> Result<Compiled, Failure>,
    ) -> Result<Compiled, Failure> {
        let mut factories = self.factories()?;
        let first = compile(&factories);
        let Err(Failure::Rejected { diagnostics, .. }) = &first else { return first };
        let is_unknown = |found: &&Diagnostic| found.code == codes::PROVIDER_UNKNOWN;
        let mut unknown: Vec<&Diagnostic> = diagnostics.iter().filter(is_unknown).collect();
        if unknown.is_empty() {
            return first;
        }

        let missing = self.registry.formats.iter().flat_map(|format| format.missing_providers());
        factories.extend(missing.map(|name| Arc::new(Missing(name)) as Arc<dyn Factory>));
        let second = compile(&factories);
        let remaining = match &second {
            Ok(compiled) => &compiled.warnings,
            Err(Failure::Rejected { diagnostics, .. }) => diagnostics,
            Err(Failure::Error { .. }) => return second,
        };
        // The providers of other programs are those that are no longer unknown.
        unknown.retain(|found| remaining.iter().filter(is_unknown).all(|other| other.span != found.span));
        if unknown.is_empty() {
            return first;
        }

        let mut compiled = second?;
        let warnings = unknown.into_iter().map(|found| Diagnostic { severity: Severity::Warning, ..found.clone() });
        compiled.warnings.extend(warnings);
        Ok(compiled)
    }
}
