// Package volume implements the volume commands.
package volume

import (
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/cmdutil"
)

func NewCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name: "volume", Category: cmdutil.GroupChange, Usage: "see, save, delete and bring back the data of claims",
		Subcommands: append([]*cli.Command{
			{
				Name: "ls", Aliases: []string{"list"}, Usage: "list volumes: where they are, what they hold, their copies, and what is kept of deleted claims",
				UsageText: `skein volume ls                of all namespaces, or of that of -n
skein volume ls -o wide        the PersistentVolumes, with their names
skein volume ls -o json        the same, for programs`,
				Flags:  append(cmdutil.OutputFlags(), cmdutil.SelectorFlag(), &cli.BoolFlag{Name: "all-namespaces", Aliases: []string{"A"}, Usage: "of all namespaces, as without -n"}),
				Action: s.Action(listVolumes),
			},
			{
				Name: "describe", Aliases: []string{"inspect"}, ArgsUsage: "CLAIM…", Usage: "show all of a claim's data: node, size, copies, Pods, events",
				UsageText: "skein volume describe data",
				Action:    s.Action(describeVolume),
			},
			{
				Name: "rm", ArgsUsage: "CLAIM…", Usage: "delete a claim together with its data, which is kept for up to seven days",
				UsageText: `skein volume rm data           the next claim "data" begins empty
skein volume rm data --now     without seven days to come back
skein volume rm data --remains n1    only what n1 has kept since it was lost`,
				Description: "A claim that a Pod uses is refused. After \"skein delete pvc\" the next claim of that name gets the data back; after this it begins empty, and only \"skein volume undelete\" brings the data back.",
				Flags: []cli.Flag{
					&cli.BoolFlag{Name: "now", Usage: "remove the data at once, and what is kept of earlier claims of that name"},
					&cli.StringFlag{Name: "remains", Usage: "remove only what the `NODE` has kept since it was lost, before the work went on elsewhere; the claim and its data stay"},
					&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "with --now: do not ask, as at a terminal"},
				},
				Action: s.Action(removeVolumes),
			},
			{
				Name: "undelete", ArgsUsage: "CLAIM", Usage: "bring back a deleted PersistentVolumeClaim with its data",
				UsageText: `skein volume undelete data
skein volume undelete data --volume pvc-…    where several volumes had a claim of that name`,
				Description: "The data of a deleted claim is kept for seven days, or until its disk is 90% full. A deleted namespace comes back with its settings, but without its Secrets. Without --volume, the volume is taken that was deleted last. Of a claim that a Pod still uses, the deletion is cancelled.",
				Flags: []cli.Flag{
					&cli.StringFlag{Name: "volume", Usage: "the `NAME` of the volume, or as much of it as \"skein volume ls\" shows"},
				},
				Action: s.Action(runUndelete),
			},
			copyVolumeCommand(s), moveVolumeCommand(s), failoverVolumeCommand(s),
		}, backupCommands(s)...),
	}
}
