// Package compat tests the two promises of docs/reference/compatibility.md against what the releases offered and wrote.
//
// Its invariant: files in testdata are added or grow, and nothing in them is changed or removed.
package compat
