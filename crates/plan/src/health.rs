//! Health checks: the findings and risks in a view, the verdict on them, and the steps that correct
//! them.

pub mod advice;
pub(crate) mod certificate;
pub(crate) mod check;
pub(crate) mod maintenance;
pub(crate) mod risks;
pub(crate) mod verdict;
