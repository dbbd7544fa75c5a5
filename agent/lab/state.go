package lab

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

const stateFile = "lab.json"

// state is the part of a lab's configuration that cannot be read from the kernel.
type state struct {
	Name       string     `json:"name"`
	Port       int        `json:"port"`            // API port on the host's loopback interface
	Disk       int64      `json:"disk,omitempty"`  // size of each node's virtual disk in bytes; 0 for none
	AgentFlags []string   `json:"agent,omitempty"` // extra flags for every agent
	InitFlags  []string   `json:"init,omitempty"`  // extra flags for the agent that creates the cluster
	Nodes      []*node    `json:"nodes"`
	Partitions [][]string `json:"cuts,omitempty"` // groups of nodes that cannot reach each other

	NAT      bool        `json:"nat,omitempty"`     // every node is behind 1:1 NAT
	Baseline Environment `json:"baseline,omitzero"` // set by Up, restored by Heal

	Hosts *hostSet `json:"hosts,omitempty"` // set in a lab that has hosts instead of nodes

	// Down uses these fields to restore the user's CLI configuration.
	ConfigPath string `json:"configPath,omitempty"`
	Context    string `json:"context,omitempty"`
	Previous   string `json:"previous,omitempty"` // the context that was current before Up
}

// node is one node of a lab.
type node struct {
	Name   string        `json:"name"`             // n1, n2 …
	Joined bool          `json:"joined,omitempty"` // has joined the cluster at some point
	Killed bool          `json:"killed,omitempty"` // powered off
	Moved  bool          `json:"moved,omitempty"`  // uses its alternate address; see Renumber
	Loss   float64       `json:"loss,omitempty"`   // fraction of packets dropped in each direction
	Delay  time.Duration `json:"delay,omitempty"`  // in each direction
	CPU    float64       `json:"cpu,omitempty"`    // the agent's limit, as a fraction of a core; 0 for none

	Env       Environment `json:"env,omitzero"`
	NoOffload bool        `json:"noOffload,omitempty"` // see setOffload
}

const defaultNodePrefix = "n"

// validNodePrefix keeps names short enough for the lab's network interfaces.
var validNodePrefix = regexp.MustCompile(`^[a-z]{1,4}$`)

func prefixedNode(prefix string, number int) *node { return &node{Name: prefix + strconv.Itoa(number)} }

func (n *node) prefix() string { return strings.TrimRight(n.Name, "0123456789") }

func (n *node) number() int {
	i, err := strconv.Atoi(strings.TrimPrefix(n.Name, n.prefix()))
	if err != nil || i < 1 || i > maxNodes {
		panic(fmt.Sprintf("invalid lab node name %q", n.Name)) // load validates names
	}
	return i
}

func (l *Lab) load() error {
	text, err := os.ReadFile(filepath.Join(l.dir, stateFile))
	if errors.Is(err, fs.ErrNotExist) {
		return l.notFoundError()
	}
	if err != nil {
		return fmt.Errorf("read lab %s: %w", l.Name, err)
	}
	loaded := state{}
	if err := json.Unmarshal(text, &loaded); err != nil {
		return hintError(`delete it with "skeind lab down`+l.nameFlag()+"\"", "read lab %s: %v", l.Name, err)
	}
	if loaded.Name != l.Name || !validNodeNames(loaded.Nodes) || loaded.Hosts != nil && loaded.Hosts.Count > maxHosts {
		return hintError(`delete it with "skeind lab down`+l.nameFlag()+"\"", "the state file of lab %s is invalid", l.Name)
	}
	l.state = loaded
	return nil
}

func validNodeNames(nodes []*node) bool {
	for i, n := range nodes {
		if n == nil || i >= maxNodes || !validNodePrefix.MatchString(n.prefix()) || n.Name != prefixedNode(nodes[0].prefix(), i+1).Name {
			return false
		}
	}
	return true
}

// save writes the state file atomically, because readers do not take the lock.
func (l *Lab) save() error {
	text, err := json.MarshalIndent(l.state, "", "  ")
	if err != nil {
		return fmt.Errorf("marshal lab %s: %w", l.Name, err)
	}
	return atomicfile.WriteUnsynced(filepath.Join(l.dir, stateFile), append(text, '\n'))
}
