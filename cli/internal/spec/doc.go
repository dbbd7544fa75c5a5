// Package spec parses flags into the Kubernetes objects that commands generate, and encodes those.
package spec
