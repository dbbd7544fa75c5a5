package volume

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/mirrordefault"
	"github.com/skein-dev/skein/cli/internal/target"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/cli/internal/wait"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func mirrorVolumeCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name: "mirror", ArgsUsage: "[CLAIM | PATH...]", Usage: "convert a claim or a host path to a mirrored volume, or back, and wait",
		UsageText: `skein volume mirror data
skein volume mirror data --off       convert it back to a directory
skein volume mirror ./pgdata         convert a bind mount of a project in place
skein volume mirror .                convert a project's paths and volumes
skein volume mirror --all -n shop    convert all claims in a namespace
skein volume mirror --all -A         convert those of all namespaces
skein volume mirror --default        mirror new claims that name no class
skein volume mirror --default --off  stop doing that`,
		Description: "The Pods restart once, for the final copy. The old data stays on its node for seven days. " +
			"The mirrored volume is thin: it takes only the space of its data on each node that has a " +
			"copy, and holds as much as the directory could. With --all, claims that share a Pod are " +
			"converted together, one such group after another, and --timeout applies to each group.\n\n" +
			"A PATH starts with a dot or a slash. It is renamed, so the command asks first. Small read-only files stay, and " +
			"each apply uploads them. The other volumes of a service without any further host path are converted too. --off moves " +
			"the data back to the path, and stops its services for the whole copy. --timeout limits the time without progress.",
		Flags: append(cmdutil.WaitFlags(),
			&cli.BoolFlag{Name: "all", Usage: "convert all claims in the namespace that can be converted"},
			&cli.BoolFlag{Name: "all-namespaces", Aliases: []string{"A"}, Usage: "with --all, convert the claims of every namespace"},
			&cli.BoolFlag{Name: "off", Usage: "convert to a directory volume; with --default, remove the default"},
			&cli.BoolFlag{Name: "default", Usage: "mirror the cluster's new claims by default; existing volumes do not change"},
			&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "with a PATH, do not ask for confirmation"},
		),
		Action: suggestingPath(s, s.Action(mirrorVolume)),
	}
}

func mirrorVolume(s *cmdutil.Session, c *cli.Context) error {
	switch all, byDefault := c.Bool("all"), c.Bool("default"); {
	case all && byDefault:
		return clierr.Usage("run the command once with each flag", "--all and --default cannot be used together")
	case all && c.Args().Present():
		return clierr.Usage("omit --all to convert one claim, or omit the claim to convert the whole namespace", "--all cannot be used with a claim")
	case byDefault && c.Args().Present():
		return clierr.UnexpectedArg(c, c.Args().First())
	case c.Bool("all-namespaces") && !all:
		return clierr.Usage(`to convert every claim, run "skein volume mirror --all -A"`, "--all-namespaces requires --all")
	case c.Bool("all-namespaces"):
		return convertCluster(s, c)
	case all:
		return convertNamespace(s, c)
	case byDefault:
		return setMirroredDefault(s, c)
	case slices.ContainsFunc(c.Args().Slice(), target.IsPath):
		return mirrorPaths(s, c)
	}

	claim, err := claimArg(c)
	if err != nil {
		return err
	}
	cluster, err := target.ConnectForClaims(s, c, claim)
	if err != nil {
		return err
	}
	conv, err := newConverter(s, c, cluster)
	if err != nil {
		return err
	}
	return conv.convert(c.Context, []string{claim})[0]
}

// A converter converts claims of one namespace in one direction.
type converter struct {
	session  *cmdutil.Session
	waiter   *wait.Waiter
	mirrored bool // the desired kind of volume
	// namespace is named in the output. It is empty if the command covers only one.
	namespace string
	// request starts a conversion, or follows the one that is running.
	request func(ctx context.Context, claim string, timeout time.Duration) (wait.AwaitStream, error)
}

func newConverter(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster) (*converter, error) {
	waiter, err := wait.New(s, c, cluster)
	if err != nil {
		return nil, err
	}
	waiter.MakesChange = true

	mirrored := !c.Bool("off")
	request := func(ctx context.Context, claim string, timeout time.Duration) (wait.AwaitStream, error) {
		return cluster.ConvertVolume(ctx, &skeinv1.ConvertVolumeRequest{
			Namespace: cluster.Namespace, Claim: claim, Mirrored: mirrored, TimeoutMs: timeout.Milliseconds(),
		})
	}
	return &converter{session: s, waiter: waiter, mirrored: mirrored, request: request}, nil
}

func (conv *converter) subject(claim string) string {
	if conv.namespace != "" {
		return textutil.Sanitize("persistentvolumeclaim " + conv.namespace + "/" + claim)
	}
	return "persistentvolumeclaim/" + textutil.Sanitize(claim)
}

// convert converts claims at the same time, which lets the leader restart their Pods only once. It
// returns the error of each claim.
func (conv *converter) convert(ctx context.Context, claims []string) []error {
	open := func(claim string) func(context.Context, time.Duration) (wait.AwaitStream, error) {
		return func(ctx context.Context, remaining time.Duration) (wait.AwaitStream, error) {
			return conv.request(ctx, claim, remaining)
		}
	}

	if conv.waiter.Disabled {
		errs := make([]error, len(claims))
		for i, claim := range claims {
			errs[i] = wait.UntilAccepted(ctx, conv.session, conv.subject(claim), "converting", conv.waiter, open(claim))
		}
		return errs
	}

	errs := conv.waiter.Each(len(claims), func(i int, deadline time.Time) error {
		return conv.waiter.Follow(ctx, conv.subject(claims[i]), deadline, open(claims[i]))
	})
	for i, claim := range claims {
		if errs[i] == nil {
			conv.printResult(claim)
		}
	}
	return errs
}

// printResult reports that a claim has the desired kind of volume.
func (conv *converter) printResult(claim string) {
	result := "is mirrored"
	if !conv.mirrored {
		result = "is not mirrored"
	}
	fmt.Fprintln(conv.session.Text(), conv.subject(claim), result)
}

func setMirroredDefault(s *cmdutil.Session, c *cli.Context) error {
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}

	set := mirrordefault.TurnOn
	result := "is a default class"
	if c.Bool("off") {
		set = mirrordefault.TurnOff
		result = "is not a default class"
	}

	warnings, err := set(c.Context, cluster)
	if err != nil {
		return err
	}
	s.Warn(warnings)
	fmt.Fprintln(s.Text(), "storageclass/"+mirrordefault.Class, result)
	return nil
}
