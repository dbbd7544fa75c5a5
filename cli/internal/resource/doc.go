// Package resource knows the kinds of objects, parses references to objects and looks them up in
// the cluster.
package resource
