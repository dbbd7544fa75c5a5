// Package backupdestinations opens the destinations of backup schedules that are file systems: a directory
// on any node, and an SFTP server. It also serves this node's directories to the leader.
package backupdestinations

import (
	"crypto/ed25519"
	"errors"
	"fmt"
	"strings"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	"github.com/skein-dev/skein/internal/backup/sftpstore"
	"github.com/skein-dev/skein/internal/network/outward"
	rpc "github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// maxIdle is how long an unused SFTP connection stays open. Nothing closes the Store of a schedule.
const maxIdle = 20 * time.Second

// Server serves BackupDestinationService and BackupDirectoryPeerService.
type Server struct {
	*backend.Server
	local *localNode
}

// New returns a Server.
func New(b *backend.Server) *Server {
	return &Server{Server: b, local: &localNode{hung: map[string]int{}}}
}

// SetDataDirs names the directories in which this node keeps its state and its volumes. It must be called
// before the first request.
func (s *Server) SetDataDirs(dirs ...string) { s.local.dataDirs = dirs }

// Register registers the service for clients.
func (s *Server) Register(server *connect.Server) {
	rpc.RegisterBackupDestinationServiceHandler(server, &handler{Server: s})
}

// RegisterPeer registers the service for other nodes.
func (s *Server) RegisterPeer(server *connect.Server) {
	rpc.RegisterBackupDirectoryPeerServiceHandler(server, &peerHandler{server: s})
}

// Keys is the part of a schedule's sealed keys that logs in to an SFTP server.
type Keys struct {
	SSHKey  []byte            `json:"sshKey,omitempty"` // an Ed25519 seed
	HostKey sftpstore.HostKey `json:"hostKey,omitzero"`
}

// A Place is the destination of a schedule, and what is needed to reach it.
type Place struct {
	Destination string // an absolute path, or sftp://USER@HOST/PATH
	Node        string // has the directory
	Keys
}

// Open returns the Store of a place. It does not access the place. The Store works only while the place has
// the mark that it had at first.
func (s *Server) Open(p Place) (clusterbackup.Store, error) {
	if cluster.IsDirectory(p.Destination) {
		return s.directory(p), nil
	}
	store, err := s.openSFTP(p)
	if err != nil {
		return nil, err
	}
	store.RequireMark()
	return store, nil
}

func (s *Server) openSFTP(p Place) (*sftpstore.Store, error) {
	login, err := s.login(p)
	if err != nil {
		return nil, err
	}
	return sftpstore.New(sftpstore.Config{
		Location: login.Location, Dial: login.Dial, MaxIdle: maxIdle,
		Retrying: func(err error, wait time.Duration) {
			s.Log.Warn("reconnecting to an SFTP server", "wait", wait, "err", err)
		},
	}), nil
}

func (s *Server) login(p Place) (sftpstore.Login, error) {
	location, err := sftpstore.ParseLocation(p.Destination)
	if err != nil {
		return sftpstore.Login{}, err
	}
	if len(p.SSHKey) != ed25519.SeedSize {
		return sftpstore.Login{}, errors.New("the schedule has no SSH key")
	}

	dial := s.Cfg.DialOutward
	if dial == nil {
		dial = outward.Dial
	}
	return sftpstore.Login{Location: location, Key: ed25519.NewKeyFromSeed(p.SSHKey), HostKey: p.HostKey, DialTCP: dial}, nil
}

// NodeOf returns the node that has the directory of a schedule. After a restore, the only node takes the
// place of the one that is recorded. That is safe, because it needs a marked directory too.
func (s *Server) NodeOf(recorded string) string {
	nodes := s.Cfg.Consensus.Store().List(object.KindNode, "", "")
	if recorded != "" && len(nodes) == 1 {
		return nodes[0].Key.Name
	}
	return recorded
}

// Hint returns the way out of an error of a destination, or "".
func Hint(err error) string {
	if changed, ok := errors.AsType[*sftpstore.HostKeyError](err); ok {
		return fmt.Sprintf(`compare that with "ssh-keygen -lf /etc/ssh/ssh_host_%s_key.pub" on the server; `+
			"if they match, create the schedule again with --host-key %s", keyFileType(changed.Got.Type), changed.Got.Fingerprint)
	}
	switch {
	case errors.Is(err, sftpstore.ErrKeyRefused):
		return "create the schedule again to print its line for authorized_keys"
	case errors.Is(err, clusterbackup.ErrUnmarked):
		return `mount the disk; to start with a new one, run "skein backup create" for it`
	case errors.Is(err, clusterbackup.ErrFull):
		return `free some space, for example with "skein backup rm", or use a larger disk`
	}
	return ""
}

// keyFileType returns the word for a type of key in the names of OpenSSH's files.
func keyFileType(keyType string) string {
	word, _, _ := strings.Cut(strings.TrimPrefix(keyType, "ssh-"), "-")
	return word
}

func refuse(hint, format string, args ...any) error {
	return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, hint, format, args...)
}

func usage(hint, format string, args ...any) error {
	return backend.Errorf(connect.CodeInvalidArgument, backend.ExitUsage, hint, format, args...)
}
