// Package compose implements the convert, ps and down commands for Compose projects.
package compose
