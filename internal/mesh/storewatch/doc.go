// Package storewatch signals changes of keys in the store to code that then reads them anew.
//
// Invariant: each change is followed by a signal, also after the watch has failed; signals may be merged.
package storewatch
