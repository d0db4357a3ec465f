//! A record of any kind at a time: the part that reads return, and the part that the ledger lists.

use std::borrow::Cow;

use crate::register::{self, Register};
use crate::{Record, expiry};

impl Record {
    /// The record as clients see it at `now_ms`: without expired values, without the values that a delete or an expired
    /// value hides, and without markers, writers and deadlines.
    pub fn visible(&self, now_ms: u64) -> Cow<'_, Self> {
        if register::has_own_forms(self) {
            Cow::Owned(Self::of_register(Register::at(self, now_ms).values()))
        } else {
            expiry::without_expired(self, now_ms)
        }
    }

    /// Like [`Record::visible`], but a register has all its [contenders](Register::contenders).
    pub fn contenders(&self, now_ms: u64) -> Cow<'_, Self> {
        if register::has_own_forms(self) {
            Cow::Owned(Self::of_register(Register::at(self, now_ms).contenders()))
        } else {
            expiry::without_expired(self, now_ms)
        }
    }
}
