// Package cmdutil provides the Session that every command receives, and the flags and hints that
// commands share.
package cmdutil
