// Package notify implements the notify commands.
package notify

import (
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/cmdutil"
)

// NewCommand returns the notify command.
func NewCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name: "notify", Category: cmdutil.GroupCluster, Usage: "send the cluster's problems to chat, email or a webhook",
		Description: "A target gets one message when a problem has lasted, and one when the problem ends. Requires the admin role.",
		Subcommands: []*cli.Command{
			{
				Name: "add", ArgsUsage: "TYPE URL", Usage: "add a target",
				UsageText: `skein notify add slack https://hooks.slack.com/services/T0/B0/KEY
skein notify add ntfy https://ntfy.example.com/alerts --label prod
skein notify add webhook - < url.txt
skein notify add email smtp://me@mail.example.com --password-file pw.txt \
    --from skein@example.com --to ops@example.com
skein notify add heartbeat https://status.example.com/ping/KEY`,
				Description: "TYPE is webhook, slack, ntfy, email or heartbeat. A heartbeat URL is requested every minute while the cluster has a leader. " +
					"If URL is -, it is read from standard input. The URL and the password are stored in a Secret.",
				Flags: []cli.Flag{
					&cli.StringFlag{Name: "name", Usage: "`NAME` of the target (default: its type)"},
					&cli.StringFlag{Name: "after", Usage: "report a problem once it has lasted for `DURATION` (default: 1m)"},
					&cli.StringFlag{Name: "label", Usage: "`TEXT` that identifies this cluster in messages"},
					&cli.StringFlag{Name: "password-file", Usage: "read the password of the URL's user, or else a bearer token, from `FILE`"},
					&cli.StringFlag{Name: "ca-file", Usage: "verify the server with the certificate authorities in `FILE`"},
					&cli.StringFlag{Name: "from", Usage: "send email from `ADDRESS`"},
					&cli.StringSliceFlag{Name: "to", Usage: "send email to `ADDRESS`"},
					&cli.BoolFlag{Name: "replace", Usage: "replace the target of the same name, and keep the settings that you omit; the password and the CA stay only for the same server and user"},
				},
				Action: s.Action(addTarget),
			},
			{
				Name: "ls", Aliases: []string{"list"}, Usage: "list targets and silences", UsageText: "skein notify ls",
				Flags:  []cli.Flag{&cli.StringFlag{Name: "output", Aliases: []string{"o"}, Usage: "output `FORMAT`: json"}},
				Action: s.Action(list),
			},
			{
				Name: "test", ArgsUsage: "[NAME…]", Usage: "send a test message",
				UsageText: "skein notify test        test all targets\nskein notify test slack  test one target",
				Action:    s.Action(testTargets),
			},
			{
				Name: "resume", ArgsUsage: "[NAME…]", Usage: "resume the targets that a restore has paused",
				UsageText: "skein notify resume        resume all targets\nskein notify resume slack  resume one target",
				Action:    s.Action(resumeTargets),
			},
			{
				Name: "rm", Aliases: []string{"remove"}, ArgsUsage: "NAME…", Usage: "remove targets", UsageText: "skein notify rm slack",
				Action: s.Action(removeTargets),
			},
			{
				Name: "silence", ArgsUsage: "[KIND/NAME]", Usage: "report no new problems for some time",
				UsageText: `skein notify silence --for 30m                   the whole cluster
skein notify silence node/n3 --for 8h            a node and the problems that it causes
skein notify silence namespace/staging --for 7d  everything in a namespace
skein notify silence note/backup --for 365d      a note of "skein status"`,
				Description: "Problems that remain when the silence ends are reported then.",
				Flags:       []cli.Flag{&cli.StringFlag{Name: "for", Value: "1h", Usage: "end the silence after `DURATION`"}},
				Action:      s.Action(silence),
			},
			{
				Name: "unsilence", ArgsUsage: "[KIND/NAME]", Usage: "end a silence", UsageText: "skein notify unsilence node/n3",
				Action: s.Action(unsilence),
			},
		},
	}
}
