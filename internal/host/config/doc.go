// Package config holds the settings of one machine: their flags, defaults and checks, the file that keeps
// them between starts, and the smaller configurations that other packages take.
//
// Invariant: package daemon exports the types by aliases, so their exported fields and methods are
// public API. What only the daemon's wiring needs is a function.
package config
