//! Describes a question to the user, in words and as values.

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Question {
    pub kind: QuestionKind,
    pub text: String,
    /// The names of what a yes would change.
    pub subjects: Vec<String>,
}

/// What a yes agrees to. `docs/guides/api.md` lists the names, which never change once they are released.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QuestionKind {
    ApplyPlan,
    ApplySavedFile,
    UndoVersion,
    RemoveCluster,
    UpdateNodes,
    ShrinkVolume,
    DeleteVolume,
    ForgetVolume,
    DeleteFiles,
    /// A question of a command that the API does not offer.
    Other,
}

impl Question {
    pub fn new(kind: QuestionKind, text: impl Into<String>) -> Self {
        Self { kind, text: text.into(), subjects: Vec::new() }
    }

    pub fn other(text: impl Into<String>) -> Self {
        Self::new(QuestionKind::Other, text)
    }

    pub fn about(self, subjects: impl IntoIterator<Item = impl ToString>) -> Self {
        Self { subjects: subjects.into_iter().map(|subject| subject.to_string()).collect(), ..self }
    }
}

impl QuestionKind {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::ApplyPlan => "apply_plan",
            Self::ApplySavedFile => "apply_saved_file",
            Self::UndoVersion => "undo_version",
            Self::RemoveCluster => "remove_cluster",
            Self::UpdateNodes => "update_nodes",
            Self::ShrinkVolume => "shrink_volume",
            Self::DeleteVolume => "delete_volume",
            Self::ForgetVolume => "forget_volume",
            Self::DeleteFiles => "delete_files",
            Self::Other => "other",
        }
    }
}
