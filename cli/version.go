package cli

import "runtime/debug"

// version is set when a release is built:
// -ldflags "-X github.com/skein-dev/skein/cli.version=v1.2.3".
var version = ""

// clientVersion falls back to what the Go toolchain noted of the source.
func clientVersion() string {
	if version != "" {
		return version
	}
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return "unknown"
	}
	revision, changed := "", ""
	for _, setting := range info.Settings {
		switch setting.Key {
		case "vcs.revision":
			revision = setting.Value[:min(12, len(setting.Value))]
		case "vcs.modified":
			if setting.Value == "true" {
				changed = "+changes"
			}
		}
	}
	if revision == "" {
		return "dev"
	}
	return "dev-" + revision + changed
}
