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
		&cli.StringFlag{Name: "namespace", Aliases: []string{"n"}, EnvVars: []string{"SKEIN_NAMESPACE"}, Usage: "look in `NAMESPACE` instead of the context's own"},
		&cli.StringFlag{Name: "project-name", Aliases: []string{"p"}, Usage: "look in the namespace of the Compose project `NAME`"},
		&cli.StringFlag{Name: "context", EnvVars: []string{"SKEIN_CONTEXT"}, Usage: "use the context `NAME` instead of the current one"},
		&cli.StringFlag{Name: "server", EnvVars: []string{"SKEIN_SERVER"}, Usage: "any node's API, as `URL` https://HOST:PORT"},
		&cli.StringFlag{Name: "token", EnvVars: []string{"SKEIN_TOKEN"}, Usage: "who you are: a `TOKEN` of \"skein token create --role\""},
		&cli.StringFlag{Name: "ca", EnvVars: []string{"SKEIN_CA"}, Usage: "`FILE` with the cluster's CA certificate, PEM"},
		&cli.StringFlag{Name: "request-timeout", Usage: "give up a request after `DURATION`; waiting and following have no part in it"},
		&cli.StringFlag{Name: "socket", EnvVars: []string{"SKEIN_SOCKET"}, Usage: "`PATH` of the agent's socket on this machine"},
	}
}

// SplitList reads flags that may be repeated, or name several things between commas.
func SplitList(values []string) []string {
	var out []string
	for _, value := range values {
		for one := range strings.SplitSeq(value, ",") {
			if one = strings.TrimSpace(one); one != "" {
				out = append(out, one)
			}
		}
	}
	return out
}

// ParseQuantities reads cpu=200m,memory=512Mi. What an amount may be is for the server to say.
func ParseQuantities(flag string, list []string) (map[string]string, error) {
	amounts := map[string]string{}
	for _, one := range list {
		name, amount, given := strings.Cut(one, "=")
		if !given || name == "" || amount == "" {
			return nil, clierr.Usage("", "%s %q: want WHAT=AMOUNT, such as cpu=500m", flag, one)
		}
		amounts[name] = amount
	}
	return amounts, nil
}

func SelectorFlag() cli.Flag {
	return &cli.StringFlag{Name: "selector", Aliases: []string{"l"}, Usage: "those whose labels match `SELECTOR`: app=web,tier!=db"}
}

// WantJSON reads -o of verbs that know JSON and nothing else. It refuses
// arguments too: these verbs take none.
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
		return false, clierr.Usage("", "there is no output format %q here: want json", c.String("output"))
	}
}

func OutputFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "output", Aliases: []string{"o"}, Usage: "`FORMAT` wide, json, yaml, name, jsonpath=TEMPLATE, go-template=TEMPLATE or custom-columns=NAME:PATH,…"},
		&cli.BoolFlag{Name: "no-headers", Usage: "rows alone"},
		&cli.BoolFlag{Name: "quiet", Aliases: []string{"q"}, Usage: "names alone"},
	}
}

func ListFlags() []cli.Flag {
	return append(OutputFlags(),
		&cli.BoolFlag{Name: "all-namespaces", Aliases: []string{"A"}, Usage: "of all namespaces"},
		SelectorFlag(),
		&cli.StringFlag{Name: "field-selector", Usage: "those whose fields match `SELECTOR`: spec.nodeName=n1"},
		&cli.StringFlag{Name: "sort-by", Usage: "in the order of what `PATH` leads to: .metadata.creationTimestamp"},
		&cli.BoolFlag{Name: "show-labels", Usage: "with a column of all labels"},
		&cli.StringSliceFlag{Name: "label-columns", Aliases: []string{"L"}, Usage: "with a column for the label `KEY`; may be repeated"},
		&cli.BoolFlag{Name: "watch", Aliases: []string{"w"}, Usage: "and then every change, until Ctrl-C"},
	)
}

// ManifestFlags name files of manifests, which target.ReadManifests reads.
func ManifestFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringSliceFlag{Name: "filename", Aliases: []string{"f"}, Usage: "`FILE`, folder, https://…, or - for standard input; may be repeated"},
		&cli.BoolFlag{Name: "recursive", Aliases: []string{"R"}, Usage: "folders with all below them"},
	}
}

// ResultFormatFlag is of verbs that change objects.
func ResultFormatFlag() cli.Flag {
	return &cli.StringFlag{Name: "output", Aliases: []string{"o"}, Usage: "print the changed objects alone, as `FORMAT` name, yaml or json"}
}

// DryRunFlag is of verbs that change objects. The cluster checks the change, as with
// "kubectl --dry-run=server".
func DryRunFlag() cli.Flag {
	return &cli.BoolFlag{Name: "dry-run", Usage: "check it, change nothing"}
}

// DryRunNote ends what is told of a change that was not made, in kubectl's words.
func DryRunNote(c *cli.Context) string {
	if c.Bool("dry-run") {
		return " (server dry run)"
	}
	return ""
}

// TargetFlags choose objects by other means than their names.
func TargetFlags() []cli.Flag {
	return append(ManifestFlags(), SelectorFlag())
}

func AllFlags() []cli.Flag {
	return []cli.Flag{
		&cli.BoolFlag{Name: "all", Usage: "all of the kind in the namespace"},
		&cli.BoolFlag{Name: "all-namespaces", Aliases: []string{"A"}, Usage: "of all namespaces"},
	}
}

const (
	DefaultWait = "2m"
	NoTimeout   = 7 * 24 * time.Hour // what "--timeout 0" asks of the server
	// WaitGrace is how much longer than promised we wait for the server's own
	// verdict on a deadline before we give ours.
	WaitGrace      = 5 * time.Second
	InitialBackoff = 100 * time.Millisecond
	MaxBackoff     = 2 * time.Second
)

func WaitFlags() []cli.Flag {
	return []cli.Flag{
		&cli.BoolFlag{Name: "no-wait", Usage: "return once the change is accepted"},
		&cli.StringFlag{Name: "timeout", Value: DefaultWait, Usage: "give up waiting after `DURATION`; 0: never"},
		&cli.BoolFlag{Name: "quiet", Aliases: []string{"q"}, Usage: "no progress, only the outcome"},
	}
}

// ParseDuration reads 90s, 5m, 2h30m, and days: 30d. How long to wait may be a bare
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
		return 0, clierr.Usage("", "%s %q is no duration: want 30s, 5m, 2h or 7d", flag, text)
	}
	return d, nil
}
