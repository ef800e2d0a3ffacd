//! PLAIN (RFC 4616).

use super::{Mechanism, SaslExchange, SingleMessage};
use crate::SecurityError;
use crate::error::Invalid;
use crate::options::Options;

pub(super) struct Plain {
    message: String,
}

impl Plain {
    pub(super) fn new(jaas: &Options) -> Result<Self, Invalid> {
        let field = |key| match jaas.require(key)? {
            value if value.contains('\0') => {
                Err(Invalid::new(key, "the value must not contain NUL"))
            }
            value => Ok(value),
        };
        Ok(Self {
            message: format!("\0{}\0{}", field("username")?, field("password")?),
        })
    }
}

impl Mechanism for Plain {
    fn start(&self, _: &str) -> Result<Box<dyn SaslExchange>, SecurityError> {
        Ok(Box::new(SingleMessage(Some(self.message.clone().into()))))
    }
}
