// Package volume implements the volume commands.
package volume

import (
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/target"
)

func NewCommand(s *cmdutil.Session) *cli.Command {
	command := &cli.Command{
		Name: "volume", Category: cmdutil.GroupManage, Usage: "manage, back up and restore persistent volumes",
		Subcommands: append([]*cli.Command{
			{
				Name: "ls", Aliases: []string{"list"}, Usage: "list volumes and their replicas, including deleted claims",
				UsageText: `skein volume ls          all namespaces, unless -n is given
skein volume ls -o wide  the PersistentVolumes, by name
skein volume ls -o json  the PersistentVolumes as JSON`,
				Flags: append(cmdutil.OutputFlags(), cmdutil.SelectorFlag(),
					&cli.BoolFlag{Name: "all-namespaces", Aliases: []string{"A"}, Usage: "include all namespaces (the default without -n)"},
					&cli.BoolFlag{Name: "deleted", Usage: "list each deleted or replaced volume on a terminal too"},
				),
				Action: s.Action(listVolumes),
			},
			{
				Name: "describe", Aliases: []string{"inspect"}, ArgsUsage: "CLAIM…", Usage: "show a claim's node, size, replicas, snapshots, Pods and events",
				UsageText: "skein volume describe data",
				Action:    s.Action(describeVolume),
			},
			{
				Name: "rm", ArgsUsage: "CLAIM…", Usage: "delete a claim; its data is recoverable for up to seven days",
				UsageText: `skein volume rm data               a new claim named data will be empty
skein volume rm data --now         delete the data permanently
skein volume rm data --remains n1  only the data a failover left on n1`,
				Description: "A claim cannot be removed while a Pod uses it. After \"skein delete pvc\", a new claim with " +
					"the same name gets the data back. After this command, a new claim starts empty, and only " +
					"\"skein volume undelete\" recovers the data.",
				Flags: []cli.Flag{
					&cli.BoolFlag{Name: "now", Usage: "delete the data immediately, including data kept from earlier claims with the same name"},
					&cli.StringFlag{Name: "remains", Usage: "delete only the data that a failover left on `NODE`, keeping the claim and its current data"},
					&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "with --now, do not ask for confirmation"},
				},
				Action: s.Action(removeVolumes),
			},
			{
				Name: "undelete", ArgsUsage: "CLAIM", Usage: "recover a deleted claim and its data",
				UsageText: `skein volume undelete data
skein volume undelete data --volume pvc-…  choose among several volumes`,
				Description: "The data of a deleted claim is kept for seven days or until its disk is 90% full. A " +
					"deleted namespace is recreated with its settings, but without its Secrets. Without " +
					"--volume, the most recently deleted volume is used. If a Pod still uses the claim, the " +
					"pending deletion is canceled.\n\n" +
					"It also adopts a volume that \"skein status\" reports on a node's disk as unknown to the cluster. " +
					"That needs an administrator. If the claim has another volume, that one is kept like a deleted one.",
				Flags: []cli.Flag{
					&cli.StringFlag{Name: "volume", Usage: "`NAME` of the volume to recover, or its short form from \"skein volume ls --deleted\""},
				},
				Action: s.Action(runUndelete),
			},
			importVolumeCommand(s), copyVolumeCommand(s), moveVolumeCommand(s), mirrorVolumeCommand(s), failoverVolumeCommand(s),
			snapshotCommand(s), revertCommand(s),
		}, backupCommands(s)...),
	}

	for _, name := range []string{"backup", "backups", "copy", "failover", "move", "revert", "snapshot"} {
		sub := command.Command(name)
		sub.Action = suggestingClaim(s, sub.Action)
	}
	return command
}

// suggestingClaim wraps the action of a command whose first argument must be an existing claim.
func suggestingClaim(s *cmdutil.Session, action cli.ActionFunc) cli.ActionFunc {
	return func(c *cli.Context) error {
		err := action(c)
		if err == nil || s.Cluster == nil || !c.Args().Present() {
			return err
		}
		return target.SuggestClaim(s, c, s.Cluster, err, c.Args().First())
	}
}
