// Package dns implements the dns commands.
package dns

import (
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/cmdutil"
)

func settingsFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringSliceFlag{Name: "namespaces", Usage: "let the namespaces in `LIST` use the zone; '*' stands for all"},
		&cli.StringFlag{Name: "ttl", Usage: "let resolvers cache the records for `DURATION`, at most 5m"},
		&cli.StringFlag{Name: "api-name", Usage: "point `NAME`, which is in the zone, at the cluster's API"},
		&cli.BoolFlag{Name: "private", Usage: "publish the addresses at which the nodes reach each other, not their public ones"},
		&cli.BoolFlag{Name: "certificates-only", Usage: "use the zone only for certificates, and keep no A or AAAA records"},
	}
}

// NewCommand returns the dns command.
func NewCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name: "dns", Category: cmdutil.GroupCluster, Usage: "let the cluster manage the DNS records of its sites",
		Description: "The cluster points the hosts of Ingresses and Gateways at its floating address, or else at its healthy nodes. " +
			"It changes only the names that it has marked with a TXT record. Requires the admin role.",
		Subcommands: []*cli.Command{
			{
				Name: "add", ArgsUsage: "ZONE", Usage: "add a zone, or replace its token",
				UsageText: `skein dns add example.com --provider cloudflare --token-file token.txt
skein dns add example.com --provider hetzner --token-file -
skein dns add corp.test --provider rfc2136 --endpoint ns1 --key-name updates
skein dns add example.com --replace --token-file new-token.txt`,
				Description: "The token is read from --token-file, or else from $" + tokenVariable + ". It is stored in a Secret once it has been used " +
					"to write a test record. By default, only the current namespace may use the zone, and the TTL is 1m.",
				Flags: append([]cli.Flag{
					&cli.StringFlag{Name: "provider", Usage: "`TYPE` of the provider: cloudflare, hetzner or rfc2136"},
					&cli.StringFlag{Name: "token-file", Usage: "read the API token or the TSIG secret from `FILE`; - is standard input"},
					&cli.StringFlag{Name: "endpoint", Usage: "`ADDRESS` of the primary name server, or the URL of the provider's API"},
					&cli.StringFlag{Name: "key-name", Usage: "`NAME` of the TSIG key"},
					&cli.StringFlag{Name: "key-algorithm", Usage: "`ALGORITHM` of the TSIG key (default: hmac-sha256)"},
					&cli.BoolFlag{Name: "replace", Usage: "replace the token of an existing zone, and keep the settings that no flag changes"},
				}, settingsFlags()...),
				Action: s.Action(add),
			},
			{
				Name: "set", ArgsUsage: "ZONE", Usage: "change the settings of a zone",
				UsageText:   "skein dns set example.com --namespaces shop,blog\nskein dns set example.com --api-name cluster.example.com",
				Description: "The records of hosts that may no longer use the zone are deleted.",
				Flags:       settingsFlags(), Action: s.Action(set),
			},
			{
				Name: "ls", Aliases: []string{"list"}, Usage: "list the zones and their records", UsageText: "skein dns ls",
				Flags:  []cli.Flag{&cli.StringFlag{Name: "output", Aliases: []string{"o"}, Usage: "output `FORMAT`: json"}},
				Action: s.Action(list),
			},
			{
				Name: "test", ArgsUsage: "[ZONE…]", Usage: "write a test record, and check all names",
				UsageText: "skein dns test              test all zones\nskein dns test example.com  test one zone",
				Action:    s.Action(test),
			},
			{
				Name: "takeover", ArgsUsage: "ZONE…", Usage: "take the records of this cluster's hosts from another cluster or server",
				UsageText: `skein dns takeover example.com
skein dns takeover example.com --replace shop.example.com  move a live site`,
				Description: "Run it when this cluster replaces another one. It also resumes a zone that a restore has paused. " +
					"Records that no cluster has marked are taken only with --replace, which prints them so that you can put them back.",
				Flags:  []cli.Flag{&cli.StringSliceFlag{Name: "replace", Usage: "take only the names in `LIST`, and replace their A, AAAA or CNAME records"}},
				Action: s.Action(takeOver),
			},
			{
				Name: "rm", Aliases: []string{"remove"}, ArgsUsage: "ZONE…", Usage: "remove zones and their tokens",
				UsageText:   "skein dns rm example.com\nskein dns rm example.com --delete-records",
				Description: "By default, the records stay at the provider, and a node that fails is no longer removed from them.",
				Flags:       []cli.Flag{&cli.BoolFlag{Name: "delete-records", Usage: "also delete the records that the cluster created"}},
				Action:      s.Action(remove),
			},
		},
	}
}
