//! The refusals of the table of schedules, as clients get them.

use lockstep_model::meta::schedules::ScheduleRefusal;
use tonic::Code;

use super::{fault::Fault, reason::Reason};

impl From<ScheduleRefusal> for Fault {
    fn from(refusal: ScheduleRefusal) -> Self {
        let words = refusal.to_string();
        match refusal {
            ScheduleRefusal::NoSuchSchedule { name } => {
                Self::new(Code::NotFound, Reason::ScheduleNotFound, words).with("schedule", name)
            }
            ScheduleRefusal::Managed { name, by } => Self::failed(Reason::ScheduleManaged, words)
                .with("schedule", name)
                .with("manager", by),
            ScheduleRefusal::TooManySchedules => {
                Self::new(Code::ResourceExhausted, Reason::TooManySchedules, words)
            }
        }
    }
}
