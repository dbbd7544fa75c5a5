package main

import (
	"cmp"
	"fmt"
	"runtime"
	"runtime/debug"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/agent"
)

// version and format are set by the linker. format overrides agent.DefaultFormat, the newest stored
// format that this build reads and writes.
var (
	version = "dev"
	format  = ""
)

// buildVersion returns the version set by the linker, or the one recorded by "go install".
func buildVersion() string {
	if info, ok := debug.ReadBuildInfo(); ok && version == "dev" && strings.HasPrefix(info.Main.Version, "v") {
		return info.Main.Version
	}
	return version
}

func versionCommand() *cli.Command {
	return &cli.Command{
		Name: "version", Usage: "print the version and the newest supported stored format",
		Action: func(c *cli.Context) error {
			_, err := fmt.Fprintf(c.App.Writer, "skeind %s (%s, %s/%s, format %s)\n",
				buildVersion(), runtime.Version(), runtime.GOOS, runtime.GOARCH, cmp.Or(format, strconv.Itoa(agent.DefaultFormat)))
			return err
		},
	}
}
