// Package token implements the token commands.
package token

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/listing"
	"github.com/skein-dev/skein/cli/internal/output"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func NewCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:     "token",
		Category: cmdutil.GroupNodes,
		Usage:    "manage join tokens and user tokens",
		Subcommands: []*cli.Command{
			{
				Name:  "create",
				Usage: "create a token, which is shown only once",
				UsageText: `skein token create                      print a join command for new nodes
skein token create --ttl 1h --uses 1    allow one node to join within an hour
skein token create --role edit          print a command that gives user access
skein token create --role edit -n shop  limit the access to one namespace
skein token create --role metrics       print a token for a metrics scraper`,
				Description: "A user token applies to the whole cluster. Only -n limits it to a namespace; the context's namespace and SKEIN_NAMESPACE do not.",
				Flags: []cli.Flag{
					&cli.StringFlag{Name: "role", Usage: "create a user token with `ROLE`: view, edit, admin, or metrics (can only read metrics)"},
					&cli.StringFlag{Name: "ttl", Usage: "expire after `DURATION` (default: 24h for join tokens, 365d for user tokens)"},
					&cli.IntFlag{Name: "uses", Usage: "allow `N` nodes to join (default: unlimited)"},
					&cli.StringFlag{Name: "description", Usage: "`TEXT` that identifies the token"},
					&cli.BoolFlag{Name: "quiet", Aliases: []string{"q"}, Usage: "print only the token"},
					&cli.StringFlag{Name: "output", Aliases: []string{"o"}, Usage: "output `FORMAT`: json"},
				},
				Action: s.Action(createToken),
			},
			{
				Name: "ls", Aliases: []string{"list"}, Usage: "list tokens without their secrets",
				UsageText: "skein token ls",
				Flags:     cmdutil.OutputFlags(),
				Action:    s.Action(listTokens),
			},
			{
				Name: "revoke", Aliases: []string{"rm"}, ArgsUsage: "ID…", Usage: "revoke tokens",
				UsageText: "skein token revoke 7f3k9q",
				Action:    s.Action(revokeTokens),
			},
		},
	}
}

// roleMetrics is the role of tokens that can only read metrics. The CLI cannot use such a token.
const roleMetrics = "metrics"

func createToken(s *cmdutil.Session, c *cli.Context) error {
	asJSON, err := cmdutil.WantJSON(c)
	if err != nil {
		return err
	}
	ttl, err := cmdutil.ParseDuration("--ttl", c.String("ttl"))
	if err != nil {
		return err
	}
	if c.Int("uses") < 0 {
		return clierr.Usage("", "--uses %d: must be at least 1", c.Int("uses"))
	}
	if c.Int("uses") > math.MaxInt32 {
		return clierr.Usage("omit --uses for a token without a limit", "--uses %d: must be at most %d", c.Int("uses"), math.MaxInt32)
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	namespace := ""
	scope := "all namespaces"
	if s.NamespaceSet && c.String("role") != "" {
		namespace = cluster.Namespace
		scope = "namespace " + namespace + " only"
	} else if len(s.Namespaces) > 0 && c.String("role") != "" { // an unset shell variable must not widen the token
		return clierr.Usage("omit -n for a token that covers all namespaces", "-n is empty")
	}
	response, err := cluster.CreateToken(c.Context, &skeinv1.CreateTokenRequest{
		Namespace: namespace,
		Role:      c.String("role"), TtlMs: ttl.Milliseconds(), Description: c.String("description"), Uses: int32(c.Int("uses")),
	})
	if err != nil {
		return err
	}
	access := ""
	if role := c.String("role"); role != "" && role != roleMetrics {
		if access, err = accessCommand(c.Context, cluster, response); err != nil {
			return err
		}
	}
	fmt.Fprint(s.Stderr, cluster.LocalAPIWarning(c.Context))

	switch {
	case asJSON:
		return printTokenJSON(s, response, access)
	case c.Bool("quiet"):
		fmt.Fprintln(s.Stdout, response.GetToken())
	case c.String("role") == roleMetrics:
		fmt.Fprintf(s.Stderr, "this token can only read metrics and will not be shown again (revoke the token with skein token revoke %s):\n", response.GetId())
		fmt.Fprintln(s.Stdout, response.GetToken())
	case access != "":
		fmt.Fprintf(s.Stderr, "this command grants %s access to %s and will not be shown again (revoke the token with skein token revoke %s):\n", c.String("role"), scope, response.GetId())
		fmt.Fprintln(s.Stdout, access)
	default:
		fmt.Fprintf(s.Stderr, "run this command on each new node; it will not be shown again (revoke the token with skein token revoke %s):\n", response.GetId())
		fmt.Fprintln(s.Stdout, response.GetJoinCommand())
	}
	return nil
}

func printTokenJSON(s *cmdutil.Session, response *skeinv1.CreateTokenResponse, access string) error {
	raw, err := json.Marshal(struct {
		ID          string `json:"id"`
		Token       string `json:"token"`
		JoinCommand string `json:"joinCommand,omitempty"`
		AddCommand  string `json:"addCommand,omitempty"`
		CAPEM       string `json:"caPem,omitempty"`
		Namespace   string `json:"namespace,omitempty"`
	}{response.GetId(), response.GetToken(), response.GetJoinCommand(), access, response.GetCaPem(), response.GetNamespace()})
	if err != nil {
		return fmt.Errorf("encode token: %w", err)
	}
	document, err := output.IndentJSON(raw)
	if err != nil {
		return err
	}
	_, err = s.Stdout.Write(document)
	return err
}

// accessCommand returns the command that gives a user access. The command omits the CA certificate,
// because the token contains its fingerprint.
func accessCommand(ctx context.Context, cluster *client.Cluster, response *skeinv1.CreateTokenResponse) (string, error) {
	server := cluster.ActiveServer()
	if strings.HasPrefix(server, "unix://") {
		address, err := cluster.AdvertisedAddress(ctx)
		if err != nil {
			return "", err
		}
		server = "https://" + address
	}
	command := fmt.Sprintf("skein ctx add --server %s --token %s", server, response.GetToken())
	if namespace := response.GetNamespace(); namespace != "" {
		command += " -n " + namespace
	}
	return command, nil
}

func listTokens(s *cmdutil.Session, c *cli.Context) error {
	if c.Args().Present() {
		return clierr.UnexpectedArg(c, c.Args().First())
	}
	l, err := listing.New(s, c)
	if err != nil {
		return err
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	resp, err := cluster.ListTokens(c.Context, &skeinv1.ListTokensRequest{Format: l.Format})
	if err != nil {
		return err
	}
	l.AllNamespaces = true // tokens are not namespaced
	return l.Print([]*skeinv1.GetResponse{resp}, []*skeinv1.GetRequest{{Kind: "tokens"}})
}

func revokeTokens(s *cmdutil.Session, c *cli.Context) error {
	if !c.Args().Present() {
		return clierr.MissingArg(c, "a token ID")
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	for _, id := range c.Args().Slice() {
		if _, err := cluster.RevokeToken(c.Context, &skeinv1.RevokeTokenRequest{Id: id}); err != nil {
			return err
		}
		fmt.Fprintf(s.Stdout, "token/%s revoked\n", id)
	}
	return nil
}
