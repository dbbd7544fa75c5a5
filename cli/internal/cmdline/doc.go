// Package cmdline parses the command line, suggests replacements for unknown commands and flags,
// and prints help.
package cmdline
