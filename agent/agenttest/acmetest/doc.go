// Package acmetest tests the leader's certificate controller and the router together against
// Pebble, the ACME server that Let's Encrypt provides for tests. Everything runs in one process,
// over loopback.
package acmetest
