//! The planner's tests: scenarios whose arithmetic was done by hand, and properties with the bugs that they catch.

mod capacity;
mod cases;
mod failback;
mod limits;
mod pace_properties;
mod pacing;
mod scenarios;
mod solver_properties;
mod speed;
mod spill;
mod stay_within;
mod target_properties;
mod world;
