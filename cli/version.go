package cli

import "runtime/debug"

// version is set when a release is built:
// -ldflags "-X github.com/skein-dev/skein/cli.version=v1.2.3".
var version = ""

// clientVersion returns version or, if that is unset, the VCS revision in the build info.
func clientVersion() string {
	if version != "" {
		return version
	}
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return "unknown"
	}
	revision := ""
	suffix := ""
	for _, setting := range info.Settings {
		switch setting.Key {
		case "vcs.revision":
			revision = setting.Value[:min(12, len(setting.Value))]
		case "vcs.modified":
			if setting.Value == "true" {
				suffix = "+changes"
			}
		}
	}
	if revision == "" {
		return "dev"
	}
	return "dev-" + revision + suffix
}
