// Package heap keeps an idle process small.
//
//	at rest ⇄ at work, by the rate of allocation
//
// Invariant: it only gives back pages that are unused, or that can be read again from the program's file.
package heap
