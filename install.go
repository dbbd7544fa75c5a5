// Package skein embeds the install script, so that the CLI installs nodes in the same way as a user.
package skein

import _ "embed"

// InstallScript is the text of install.sh.
//
//go:embed install.sh
var InstallScript string
