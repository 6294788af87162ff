//! End-to-end tests of moderation.

mod classifier;
mod evidence;
mod files;
mod reports;
mod rules;
mod suspensions;

use hearth_stories::user::moderation::{AUDIT, REPORTS, RULES};
use hearth_stories::user::{User, text};
