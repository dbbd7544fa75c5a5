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

	"github.com/skein-dev/skein/internal/atomicfile"
)

const stateFile = "lab.json"

// state is what a lab is meant to be, as far as the kernel cannot tell.
type state struct {
	Name  string     `json:"name"`
	Port  int        `json:"port"`            // of the API, on the machine's loopback
	Disk  int64      `json:"disk,omitempty"`  // bytes of each node's own; 0: they have none
	Agent []string   `json:"agent,omitempty"` // flags of every agent
	Nodes []*node    `json:"nodes"`
	Cuts  [][]string `json:"cuts,omitempty"` // groups that cannot reach each other

	NAT      bool        `json:"nat,omitempty"`     // every node is behind 1:1 NAT
	Baseline Environment `json:"baseline,omitzero"` // set by Up, restored by Heal

	// What `down` undoes in the person's contexts.
	ConfigPath string `json:"configPath,omitempty"`
	Context    string `json:"context,omitempty"`
	Previous   string `json:"previous,omitempty"` // selected before
}

// node is one machine of the lab.
type node struct {
	Name   string        `json:"name"`             // n1, n2 …
	Joined bool          `json:"joined,omitempty"` // has been a part of the cluster
	Killed bool          `json:"killed,omitempty"` // without power
	Moved  bool          `json:"moved,omitempty"`  // has its other address
	Loss   float64       `json:"loss,omitempty"`   // of packets, 0…1, each way
	Delay  time.Duration `json:"delay,omitempty"`  // each way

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
		panic(fmt.Sprintf("a lab's node is named %q", n.Name)) // load checks it
	}
	return i
}

func (l *Lab) load() error {
	text, err := os.ReadFile(filepath.Join(l.dir, stateFile))
	if errors.Is(err, fs.ErrNotExist) {
		return l.missing()
	}
	if err != nil {
		return fmt.Errorf("read lab %s: %w", l.Name, err)
	}
	read := state{}
	if err := json.Unmarshal(text, &read); err != nil {
		return fault("take it down with \"skeind lab down"+l.flag()+"\"", "read lab %s: %v", l.Name, err)
	}
	if read.Name != l.Name || !numbered(read.Nodes) {
		return fault("take it down with \"skeind lab down"+l.flag()+"\"", "what is kept of lab %s makes no sense", l.Name)
	}
	l.state = read
	return nil
}

func numbered(nodes []*node) bool {
	for i, n := range nodes {
		if n == nil || i >= maxNodes || !validNodePrefix.MatchString(n.prefix()) || n.Name != prefixedNode(nodes[0].prefix(), i+1).Name {
			return false
		}
	}
	return true
}

// save replaces the file whole: others read it without the lock.
func (l *Lab) save() error {
	text, err := json.MarshalIndent(l.state, "", "  ")
	if err != nil {
		return fmt.Errorf("marshal lab %s: %w", l.Name, err)
	}
	return atomicfile.WriteUnsynced(filepath.Join(l.dir, stateFile), append(text, '\n'))
}
