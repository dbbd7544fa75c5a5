// Package spec defines the subset of the Kubernetes object types that commands generate, and parses
// flags into them.
package spec
