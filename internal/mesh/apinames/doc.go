// Package apinames keeps the names and addresses at which clients reach the API: the settings vip and
// tls-san. It also serves the route that changes the mesh's settings.
//
//	flag or request → setting in the store → each peer's record → its certificate → its kernel
//
// Invariant: no name of the API is a worker's, since one authority signs the certificates of both.
package apinames
