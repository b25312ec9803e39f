// Package flagfile sets a peer's flags from its YAML configuration file, whose keys are the flags' names.
//
// Invariant: the command line outranks the file.
package flagfile
