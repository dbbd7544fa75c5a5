package cmdutil

import (
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
)

func GlobalFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "namespace", Aliases: []string{"n"}, EnvVars: []string{"SKEIN_NAMESPACE"}, Usage: "use `NAMESPACE` instead of the context's namespace"},
		&cli.StringFlag{Name: "project-name", Aliases: []string{"p"}, Usage: "use the namespace of the Compose project `NAME`"},
		&cli.StringFlag{Name: "context", EnvVars: []string{"SKEIN_CONTEXT"}, Usage: "use the context `NAME` instead of the current one"},
		&cli.StringFlag{Name: "server", EnvVars: []string{"SKEIN_SERVER"}, Usage: "use only the API `URL` https://HOST:PORT, or several separated by commas"},
		&cli.StringFlag{Name: "token", EnvVars: []string{"SKEIN_TOKEN"}, Usage: "user `TOKEN` from \"skein token create --role\""},
		&cli.StringFlag{Name: "ca", EnvVars: []string{"SKEIN_CA"}, Usage: "PEM `FILE` with the cluster's CA certificate"},
		&cli.StringFlag{Name: "request-timeout", Usage: "time out each request after `DURATION`; does not apply to waiting or streaming"},
		&cli.StringFlag{Name: "socket", EnvVars: []string{"SKEIN_SOCKET"}, Usage: "`PATH` of the local agent's socket"},
	}
}

// SplitList flattens the values of a flag that may be repeated or comma-separated.
func SplitList(values []string) []string {
	var out []string
	for _, value := range values {
		for item := range strings.SplitSeq(value, ",") {
			item = strings.TrimSpace(item)
			if item != "" {
				out = append(out, item)
			}
		}
	}
	return out
}

// ParseQuantities parses pairs such as cpu=200m and memory=512Mi. The server validates the amounts.
func ParseQuantities(flag string, list []string) (map[string]string, error) {
	amounts := map[string]string{}
	for _, item := range list {
		name, amount, ok := strings.Cut(item, "=")
		if !ok || name == "" || amount == "" {
			return nil, clierr.Usage("", "%s %q: expected NAME=VALUE, such as cpu=500m", flag, item)
		}
		amounts[name] = amount
	}
	return amounts, nil
}

func SelectorFlag() cli.Flag {
	return &cli.StringFlag{Name: "selector", Aliases: []string{"l"}, Usage: "filter by label `SELECTOR`, such as app=web,tier!=db"}
}

// WantJSON reports whether -o selects JSON, for commands whose only output format is JSON. These
// commands take no arguments, so WantJSON also returns an error if there are any.
func WantJSON(c *cli.Context) (bool, error) {
	if c.Args().Present() {
		return false, clierr.UnexpectedArg(c, c.Args().First())
	}
	switch c.String("output") {
	case "":
		return false, nil
	case "json":
		return true, nil
	default:
		return false, clierr.Usage("", "unsupported output format %q: use json", c.String("output"))
	}
}

func OutputFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "output", Aliases: []string{"o"}, Usage: "output `FORMAT`: wide, json, yaml, name, jsonpath=TEMPLATE, go-template=TEMPLATE or " +
			"custom-columns=NAME:PATH,…"},
		&cli.BoolFlag{Name: "no-headers", Usage: "omit the column headers"},
		&cli.BoolFlag{Name: "quiet", Aliases: []string{"q"}, Usage: "print only names"},
	}
}

func ListFlags() []cli.Flag {
	return append(OutputFlags(),
		&cli.BoolFlag{Name: "all-namespaces", Aliases: []string{"A"}, Usage: "include all namespaces"},
		SelectorFlag(),
		&cli.StringFlag{Name: "field-selector", Usage: "filter by field `SELECTOR`, such as spec.nodeName=n1"},
		&cli.StringFlag{Name: "sort-by", Usage: "sort by the field at `PATH`, such as .metadata.creationTimestamp"},
		&cli.BoolFlag{Name: "show-labels", Usage: "add a column with all labels"},
		&cli.StringSliceFlag{Name: "label-columns", Aliases: []string{"L"}, Usage: "add a column for the label `KEY`; may be repeated"},
		&cli.BoolFlag{Name: "watch", Aliases: []string{"w"}, Usage: "watch for changes until Ctrl-C"},
	)
}

// ManifestFlags returns the flags for manifest files, which target.ReadManifests reads.
func ManifestFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringSliceFlag{Name: "filename", Aliases: []string{"f"}, Usage: "`FILE`, directory, URL, or - for standard input; may be repeated"},
		&cli.BoolFlag{Name: "recursive", Aliases: []string{"R"}, Usage: "read directories recursively"},
	}
}

// ResultFormatFlag returns the -o flag for commands that change objects.
func ResultFormatFlag() cli.Flag {
	return &cli.StringFlag{Name: "output", Aliases: []string{"o"}, Usage: "print only the changed objects, in `FORMAT`: name, yaml or json"}
}

// DryRunFlag returns the --dry-run flag for commands that change objects. The server validates the
// change, as with "kubectl --dry-run=server".
func DryRunFlag() cli.Flag {
	return &cli.BoolFlag{Name: "dry-run", Usage: "validate without changing anything"}
}

// DryRunNote returns kubectl's suffix for the result line of a dry run, or "" without --dry-run.
func DryRunNote(c *cli.Context) string {
	if c.Bool("dry-run") {
		return " (server dry run)"
	}
	return ""
}

// TargetFlags returns the flags that select objects by file or label instead of by name.
func TargetFlags() []cli.Flag {
	return append(ManifestFlags(), SelectorFlag())
}

func AllFlags() []cli.Flag {
	return []cli.Flag{
		&cli.BoolFlag{Name: "all", Usage: "select all objects of the kind in the namespace"},
		&cli.BoolFlag{Name: "all-namespaces", Aliases: []string{"A"}, Usage: "include all namespaces"},
	}
}

const (
	DefaultWait = "2m"
	NoTimeout   = 7 * 24 * time.Hour // timeout sent to the server for "--timeout 0"
	// WaitGrace is how long the CLI waits after a deadline for the server to report the timeout.
	// After that, the CLI reports the timeout itself.
	WaitGrace      = 5 * time.Second
	InitialBackoff = 100 * time.Millisecond
	MaxBackoff     = 2 * time.Second
)

func WaitFlags() []cli.Flag {
	return []cli.Flag{
		&cli.BoolFlag{Name: "no-wait", Usage: "return as soon as the change is accepted"},
		&cli.StringFlag{Name: "timeout", Value: DefaultWait, Usage: "stop waiting after `DURATION`; 0 waits forever"},
		QuietFlag(),
	}
}

// QuietFlag returns the flag of a command that shows progress.
func QuietFlag() cli.Flag {
	return &cli.BoolFlag{Name: "quiet", Aliases: []string{"q"}, Usage: "print only the result, without progress"}
}

// ParseDuration parses durations such as 90s, 5m, 2h30m and 30d. --timeout also accepts a plain
// number of seconds.
func ParseDuration(flag, text string) (time.Duration, error) {
	if text == "" || text == "0" {
		return 0, nil
	}
	if _, err := strconv.ParseUint(text, 10, 32); err == nil && flag == "--timeout" {
		text += "s"
	}
	d, err := time.ParseDuration(text)
	if days, ok := strings.CutSuffix(text, "d"); ok {
		if d, err = time.ParseDuration(days + "h"); err == nil {
			d *= 24
		}
	}
	if err != nil || d < 0 {
		return 0, clierr.Usage("", "invalid %s %q: expected a duration such as 30s, 5m, 2h or 7d", flag, text)
	}
	return d, nil
}
