// Package completion embeds the shell completion scripts. Distribution packages
// install the same files.
package completion

import "embed"

// Scripts holds one script for each shell, named skein.SHELL.
//
//go:embed skein.*
var Scripts embed.FS
