package dns

import (
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	tokenVariable = "SKEIN_DNS_TOKEN"
	// maxToken is above the server's limit, which gives a better message.
	maxToken = 64 << 10
)

func readToken(s *cmdutil.Session, path string) (string, error) {
	if path == "" {
		if token := os.Getenv(tokenVariable); token != "" {
			return token, nil
		}
		return "", clierr.Usage("use --token-file FILE, --token-file - for standard input, or $"+tokenVariable, "a token is required")
	}
	f := s.Stdin
	if path != "-" {
		var err error
		if f, err = os.Open(path); err != nil {
			return "", clierr.Unreadable(err)
		}
		defer f.Close()
	}
	data, err := io.ReadAll(io.LimitReader(f, maxToken))
	if err != nil {
		return "", clierr.Unreadable(err)
	}
	return strings.ToValidUTF8(string(data), "\uFFFD"), nil
}

// parseSettings returns the settings whose flags are set.
func parseSettings(c *cli.Context) (*skeinv1.ZoneSettings, error) {
	switch {
	case c.NArg() == 0:
		return nil, clierr.MissingArg(c, "a zone")
	case c.NArg() > 1:
		return nil, clierr.UnexpectedArg(c, c.Args().Get(1))
	}
	out := &skeinv1.ZoneSettings{Namespaces: cmdutil.SplitList(c.StringSlice("namespaces"))}
	if c.IsSet("namespaces") && len(out.GetNamespaces()) == 0 {
		return nil, clierr.Usage("", "--namespaces must not be empty")
	}
	if c.IsSet("ttl") {
		seconds, err := strconv.ParseInt(c.String("ttl"), 10, 64) // as in zone files
		if err != nil {
			ttl, err := cmdutil.ParseDuration("--ttl", c.String("ttl"))
			if err != nil {
				return nil, err
			}
			seconds = int64(ttl / time.Second)
		}
		out.TtlSeconds = &seconds
	}
	if c.IsSet("api-name") {
		out.ApiName = new(c.String("api-name"))
	}
	if c.IsSet("private") {
		out.Private = new(c.Bool("private"))
	}
	if c.IsSet("certificates-only") {
		out.CertificatesOnly = new(c.Bool("certificates-only"))
	}
	return out, nil
}

func add(s *cmdutil.Session, c *cli.Context) error {
	settings, err := parseSettings(c)
	if err != nil {
		return err
	}
	token, err := readToken(s, c.String("token-file"))
	if err != nil {
		return err
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	resp, err := cluster.AddZone(c.Context, &skeinv1.AddZoneRequest{
		Name: c.Args().First(), Provider: c.String("provider"), Endpoint: c.String("endpoint"), Token: token, KeyName: c.String("key-name"),
		KeyAlgorithm: c.String("key-algorithm"), Settings: settings, Replace: c.Bool("replace"), DefaultNamespace: cluster.Namespace,
	})
	if err != nil {
		return err
	}
	action := "added"
	if resp.GetReplaced() {
		action = "replaced"
	}
	printChange(s, resp.GetZone(), action, resp.GetDeleted())
	if !c.IsSet("namespaces") && !resp.GetReplaced() {
		hint := fmt.Sprintf(`hint: to let other namespaces use the zone, run "skein dns set %s --namespaces %s,NAME"`, resp.GetZone().GetName(), cluster.Namespace)
		fmt.Fprintln(s.Stderr, s.Qualify(textutil.Sanitize(hint)))
	}
	return nil
}

func set(s *cmdutil.Session, c *cli.Context) error {
	settings, err := parseSettings(c)
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(settingsFlags(), func(f cli.Flag) bool { return c.IsSet(f.Names()[0]) }) {
		return clierr.Usage(`run "skein dns set --help" to list the settings`, "no setting was given")
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	resp, err := cluster.UpdateZone(c.Context, &skeinv1.UpdateZoneRequest{Name: c.Args().First(), Settings: settings})
	if err != nil {
		return err
	}
	printChange(s, resp.GetZone(), "changed", resp.GetDeleted())
	return nil
}

func printChange(s *cmdutil.Session, z *skeinv1.ZoneInfo, action string, deleted []string) {
	namespaces := z.GetSettings().GetNamespaces()
	users := "namespaces " + strings.Join(namespaces, ", ")
	switch {
	case slices.Contains(namespaces, "*"):
		users = "every namespace"
	case len(namespaces) == 1:
		users = "namespace " + namespaces[0]
	}
	fmt.Fprintf(s.Text(), "DNS zone %s %s; %s may use it\n", textutil.Sanitize(z.GetName()), action, textutil.Sanitize(users))
	for _, name := range deleted {
		fmt.Fprintf(s.Text(), "deleting the records of %s\n", textutil.Sanitize(name))
	}
	printRecords(s, z)
}
