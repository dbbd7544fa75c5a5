// Package resource defines the known object kinds, parses object references and looks them up in
// the cluster.
package resource
