// Package containerstop signals the processes of a container so that its programs can save their data.
// It works on any runtime's containers, through /proc, and only on Linux.
package containerstop
