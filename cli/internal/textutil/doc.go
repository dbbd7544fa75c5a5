// Package textutil measures, sanitizes and formats text for display in a terminal.
package textutil
