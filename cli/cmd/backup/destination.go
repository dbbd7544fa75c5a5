package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/sshshell"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	"github.com/skein-dev/skein/internal/backup/markeddir"
	"github.com/skein-dev/skein/internal/backup/sftpstore"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// queryTimeout is short, because a backup also works while the cluster has no leader.
const queryTimeout = 5 * time.Second

func isSFTP(name string) bool { return strings.HasPrefix(name, sftpstore.Scheme) }

// openSFTP returns a store that logs in with the user's ssh, and so with their keys, agent, known hosts and
// passwords. It needs nothing from a cluster.
func openSFTP(s *cmdutil.Session, c *cli.Context, name string) (*sftpstore.Store, error) {
	location, err := sftpstore.ParseLocation(name)
	if err != nil {
		return nil, clierr.Usage("", "%v", err)
	}

	dial := func(ctx context.Context) (io.ReadWriteCloser, error) {
		hasTerminal := s.InTTY || s.ErrTTY
		opt := sshshell.Options{Interactive: hasTerminal && c.Context.Err() == nil} // cleaning up is not worth a prompt
		return sshshell.OpenSubsystem(ctx, sshshell.Destination{User: location.User, Host: location.Host, Port: location.Port}, opt, "sftp")
	}
	return sftpstore.New(sftpstore.Config{Location: location, Dial: dial, Retrying: noteRetries(s)}), nil
}

// canonicalName returns the name of a destination as the cluster lists it.
func canonicalName(name string) string {
	if location, err := sftpstore.ParseLocation(name); err == nil {
		return location.String()
	}
	switch {
	case strings.Contains(name, "://"):
		return strings.TrimRight(name, "/")
	case path.IsAbs(name): // it may be on a node, even if this computer has other paths
		return path.Clean(name)
	}
	return absolutePath(name)
}

// checkDestinationFlags rejects the flags that do not apply to the location.
func (location *backupLocation) checkDestinationFlags(c *cli.Context) error {
	isDirectory := !isBucket(location.name) && !isSFTP(location.name)
	for _, flag := range []string{"node", "host-key"} {
		if c.IsSet(flag) && !c.IsSet("schedule") {
			return clierr.Usage("without a schedule, this computer writes the backup", "--%s requires --schedule", flag)
		}
	}

	switch {
	case c.IsSet("node") && !isDirectory:
		return clierr.Usage("", "--node applies only to a directory")
	case c.IsSet("host-key") && !isSFTP(location.name):
		return clierr.Usage("", "--host-key applies only to sftp://")
	case c.IsSet("host-key") && !strings.HasPrefix(c.String("host-key"), "SHA256:"):
		return clierr.Usage(`"ssh-keygen -lf FILE" prints the fingerprint of a key`, "--host-key requires a fingerprint that starts with SHA256:")
	}
	return nil
}

// prepare makes the location ready for a backup that a user creates. It marks a directory, and ties the
// location to the disk with that mark.
func (location *backupLocation) prepare(s *cmdutil.Session, c *cli.Context) error {
	if err := location.checkDestinationFlags(c); err != nil || isBucket(location.name) {
		return err
	}
	if err := location.mark(s, c); err != nil {
		return location.explain(err)
	}
	rememberDestination(s, canonicalName(location.name))

	if server, ok := location.Store.(*sftpstore.Store); ok {
		server.RequireMark()
		return nil
	}
	dir, err := markeddir.Open(location.name)
	if err != nil {
		return location.explain(err)
	}
	dir.Limited = sharesDisk(s, c, location.name)
	if dir.Limited && !c.Bool("quiet") {
		noteSharedDisk(s, location.name)
	}
	location.Store = dir
	return nil
}

func (location *backupLocation) mark(s *cmdutil.Session, c *cli.Context) error {
	if _, err := clusterbackup.MarkID(c.Context, location); !errors.Is(err, clusterbackup.ErrUnmarked) {
		return err
	}

	name := canonicalName(location.name)
	expectBackups := !c.Bool("new-destination") && (isKnownDestination(name) || isScheduled(s, c, name))
	err := clusterbackup.Mark(c.Context, location, expectBackups)
	if !errors.Is(err, clusterbackup.ErrEmptied) {
		return err
	}

	if err := confirmEmptied(s, c, location.name); err != nil {
		return err
	}
	return clusterbackup.Mark(c.Context, location, false)
}

// confirmEmptied returns nil if the user wants to start again in a destination whose backups have vanished.
func confirmEmptied(s *cmdutil.Session, c *cli.Context, name string) error {
	const hint = "mount the disk and try again; to start with an empty destination, add --new-destination"
	problem := name + " had backups and now has none, so its disk may not be mounted"
	if !s.InTTY {
		return clierr.Failed(hint, "%s; nothing was written", problem)
	}

	s.Warn([]string{problem})
	agreed, err := s.Ask(c, "Is it a new destination?")
	if err == nil && !agreed {
		return clierr.Failed("mount the disk and try again", "canceled; nothing was written")
	}
	return err
}

func isScheduled(s *cmdutil.Session, c *cli.Context, destination string) bool {
	ctx, cancel := context.WithTimeout(c.Context, queryTimeout)
	defer cancel()
	list, _ := s.Cluster.ListBackupSchedules(ctx, &skeinv1.ListBackupSchedulesRequest{}) // the export reports a cluster that fails
	return slices.ContainsFunc(list.GetSchedules(), func(b *skeinv1.BackupScheduleInfo) bool { return b.GetDestination() == destination })
}

// sharesDisk reports whether this computer is a node, and has data of the cluster on the disk of dir. A
// cluster of 0.7.0 cannot answer that.
func sharesDisk(s *cmdutil.Session, c *cli.Context, dir string) bool {
	ctx, cancel := context.WithTimeout(c.Context, queryTimeout)
	defer cancel()
	found, err := s.Cluster.LocateBackupDirectory(ctx, &skeinv1.LocateBackupDirectoryRequest{Path: absolutePath(dir), Host: thisHost()})
	return err == nil && found.GetSharesDisk()
}

func noteSharedDisk(s *cmdutil.Session, name string) {
	fmt.Fprintf(s.Stderr, "note: %s is on the same disk as the data, so it protects little\n", textutil.Sanitize(name))
}

func thisHost() *skeinv1.ClientHost {
	read := func(name string) string {
		text, _ := os.ReadFile(name) // a host without the file is not a node
		return strings.ToValidUTF8(strings.TrimSpace(string(text)), "")
	}
	return &skeinv1.ClientHost{MachineId: read("/etc/machine-id"), BootId: read("/proc/sys/kernel/random/boot_id")}
}

// prepareSchedule has the cluster mark a directory or an SFTP server. It returns the target of the schedule.
func (location *backupLocation) prepareSchedule(s *cmdutil.Session, c *cli.Context) (*skeinv1.ScheduleTarget, error) {
	name := canonicalName(location.name)
	req := &skeinv1.PrepareBackupDestinationRequest{
		Destination: name, Target: &skeinv1.ScheduleTarget{Node: c.String("node"), HostKey: c.String("host-key")}, Host: thisHost(),
		WasRelative: !isSFTP(name) && !path.IsAbs(location.name), HadBackups: isKnownDestination(name), AllowEmpty: c.Bool("new-destination"),
	}

	for printedKey := false; ; {
		resp, err := s.Cluster.PrepareBackupDestination(c.Context, req)
		if err != nil {
			return nil, err
		}
		target := resp.GetTarget()
		req.Target = &skeinv1.ScheduleTarget{Node: target.GetNode(), HostKey: target.GetHostKey()}

		switch {
		case resp.GetKeyRefused():
			err = awaitAuthorizedKey(s, c, name, target, printedKey)
			printedKey = true
		case resp.GetEmptied():
			err = confirmEmptied(s, c, describeDestination(name, target))
			req.AllowEmpty = true
		default:
			if resp.GetSharesDisk() {
				noteSharedDisk(s, describeDestination(name, target))
			}
			rememberDestination(s, name)
			return req.GetTarget(), nil
		}
		if err != nil {
			return nil, err
		}
	}
}

// awaitAuthorizedKey returns nil once the user reports that the server has the cluster's key.
func awaitAuthorizedKey(s *cmdutil.Session, c *cli.Context, name string, target *skeinv1.ScheduleTargetInfo, printed bool) error {
	if printed {
		fmt.Fprintln(s.Stderr, "The server still refuses the key.")
	} else {
		server, _ := sftpstore.ParseLocation(name) // the cluster has accepted it
		fmt.Fprintf(s.Stderr, "The cluster logs in with its own key. Add this line to ~/.ssh/authorized_keys of %s on %s:\n", server.User, server.Host)
		fmt.Fprintln(s.Stdout, textutil.Sanitize(target.GetAuthorizedKey()))
	}

	refused := clierr.Failed("add the line, and run the command again", "%v; no schedule was changed", sftpstore.ErrKeyRefused)
	if !s.InTTY {
		return refused
	}
	agreed, err := s.Ask(c, "Try again?")
	if err == nil && !agreed {
		return refused
	}
	return err
}

// describeDestination names a destination together with its node.
func describeDestination(name string, target *skeinv1.ScheduleTargetInfo) string {
	if target.GetNode() == "" {
		return name
	}
	return name + " on node " + target.GetNode()
}
