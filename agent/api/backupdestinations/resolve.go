package backupdestinations

import (
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"strings"
	"unicode"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/internal/backup/sftpstore"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// format is the first stored format whose leaders run schedules for anything but a bucket.
const format = 17

const maxPath = 1024

// Resolve validates the destination of a new schedule. For an SFTP server, it logs in. If the error matches
// sftpstore.ErrKeyRefused, the Place is valid too.
func (s *Server) Resolve(ctx context.Context, destination string, target *skeinv1.ScheduleTarget) (Place, error) {
	if s.Cfg.Format != nil && s.Cfg.Format() < format {
		return Place{}, refuse(`upgrade every node first; "skein get nodes -o wide" shows their versions`,
			"a node runs an older version that can schedule backups only to a bucket")
	}
	if len(destination) > maxPath || strings.ContainsFunc(destination, unicode.IsControl) {
		return Place{}, backend.BadRequest("the destination is too long or has control characters")
	}

	switch {
	case cluster.IsDirectory(destination):
		return s.resolveDirectory(ctx, destination, target.GetNode())
	case cluster.IsSFTP(destination):
		return s.resolveSFTP(ctx, destination, target.GetHostKey())
	}
	return Place{}, backend.BadRequest("the destination must be an absolute path, sftp://USER@HOST/PATH or s3://BUCKET/PREFIX")
}

// checkHostAccess requires the right to grant host access, because the agent writes as root.
func (s *Server) checkHostAccess(ctx context.Context) error {
	return s.Writer(ctx).Check(authz.Action("update", authz.APIGroup, authz.ResourcePodPolicies))
}

func (s *Server) resolveDirectory(ctx context.Context, dir, node string) (Place, error) {
	if err := s.checkHostAccess(ctx); err != nil {
		return Place{}, err
	}
	if node == "" {
		return Place{}, backend.BadRequest("a directory requires a node")
	}
	if _, exists := s.Node(node); !exists {
		return Place{}, usage(`list the nodes with "skein node ls"`, "node %.80q not found", node)
	}
	return Place{Destination: path.Clean(dir), Node: node}, nil
}

func (s *Server) resolveSFTP(ctx context.Context, destination, fingerprint string) (Place, error) {
	location, err := sftpstore.ParseLocation(destination)
	if err != nil {
		return Place{}, backend.BadRequest("%v", err)
	}
	if location.User == "" {
		return Place{}, usage("use sftp://USER@HOST/PATH; the cluster does not read your SSH configuration", "a schedule requires the name of the user on %s", location.Host)
	}

	p := Place{Destination: location.String()}
	if p.Keys, err = s.keysFor(location); err != nil {
		return Place{}, err
	}
	if fingerprint != "" && fingerprint != p.HostKey.Fingerprint {
		p.HostKey = sftpstore.HostKey{Fingerprint: fingerprint}
	}
	login, err := s.login(p)
	if err != nil {
		return Place{}, err
	}

	p.HostKey, err = login.Try(ctx)
	if err != nil && !errors.Is(err, sftpstore.ErrKeyRefused) {
		return Place{}, refuse(Hint(err), "node %s cannot use %s: %v; nothing was changed", s.Cfg.Name, p.Destination, err)
	}
	return p, err
}

// keysFor returns the keys that a schedule already uses for an account, or else a new SSH key. That key is
// derived, so that it stays the same until the server accepts it and a schedule stores it.
func (s *Server) keysFor(location sftpstore.Location) (keys Keys, _ error) {
	if s.Cfg.Sealer == nil {
		return Keys{}, store.ErrNoSealer
	}
	schedules, err := s.schedules()
	if err != nil {
		return Keys{}, err
	}

	var newest *cluster.BackupSchedule
	for _, b := range schedules {
		other, err := sftpstore.ParseLocation(b.Spec.Destination)
		sameAccount := err == nil && other.User == location.User && other.Address() == location.Address()
		if sameAccount && (newest == nil || newest.CreationTimestamp.Before(&b.CreationTimestamp)) {
			newest = b
		}
	}
	if newest != nil {
		err := s.Unseal(newest, &keys)
		return keys, err
	}

	keys.SSHKey, err = s.Cfg.Sealer.Mark([]byte(location.User+"@"+location.Address()), "backupschedule ssh key")
	return keys, err
}

// Unseal decodes the sealed keys of a schedule into keys.
func (s *Server) Unseal(b *cluster.BackupSchedule, keys any) error {
	plain, err := s.Cfg.Sealer.Unseal(b.Spec.SealedKeys, cluster.BackupKeysPurpose(b.Name))
	if err == nil {
		err = json.Unmarshal(plain, keys)
	}
	if err != nil {
		return fmt.Errorf("decrypt the schedule's keys: %w", err)
	}
	return nil
}

func (s *Server) schedules() (all []*cluster.BackupSchedule, _ error) {
	for _, row := range s.Cfg.Consensus.Store().List(cluster.KindBackupSchedule, "", "") {
		b, err := object.Decode[cluster.BackupSchedule](row)
		if err != nil {
			return nil, err
		}
		all = append(all, b)
	}
	return all, nil
}

// SchedulesAt returns the schedules that write to a place.
func (s *Server) SchedulesAt(p Place) (found []*cluster.BackupSchedule, _ error) {
	all, err := s.schedules()
	for _, b := range all {
		if b.Spec.Destination == p.Destination && s.NodeOf(b.Spec.Node) == p.Node {
			found = append(found, b)
		}
	}
	return found, err
}

// Describe returns what an administrator may see of a place.
func (s *Server) Describe(p Place) *skeinv1.ScheduleTargetInfo {
	info := &skeinv1.ScheduleTargetInfo{Node: s.NodeOf(p.Node), HostKey: p.HostKey.Fingerprint}
	if len(p.SSHKey) == ed25519.SeedSize {
		info.AuthorizedKey, _ = sftpstore.AuthorizedKey(ed25519.NewKeyFromSeed(p.SSHKey)) // it fails only for other types of keys
	}
	return info
}
