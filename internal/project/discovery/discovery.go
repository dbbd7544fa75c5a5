// Package discovery defines the annotations behind the discovery socket, from which a proxy reads the
// labels of Compose services. An administrator grants the socket, the Compose converter describes the
// containers, the leader lists them, and the proxy's node answers.
package discovery

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
)

// The annotations of a Namespace that form the grant. Only an administrator can change them.
const (
	// AnnotationGrant lets the namespace's Pods mount the socket, which lists their own project.
	AnnotationGrant = "skein.dev/discovery"
	// ListPrefix is followed by the name of another namespace that the socket lists. Each has its own
	// key, so a command that adds one cannot remove another.
	ListPrefix = AnnotationGrant + "."
	// AnnotationLogs lets the socket serve the logs of all namespaces that it lists.
	AnnotationLogs = AnnotationGrant + "-logs"
	// Allow is the only value of each.
	Allow = "allow"
)

const (
	// AnnotationListed marks a Namespace that some socket lists. The leader sets it for the namespace's
	// users, who cannot read the grant. It grants nothing.
	AnnotationListed = "skein.dev/discovered"
	// AnnotationSocket, on a Pod, names the emptyDir volume in whose place the node mounts the socket.
	AnnotationSocket = "skein.dev/discovery-socket"
	// AnnotationContainers, on a workload, holds its Containers. The Pod template cannot replace it,
	// because Kubernetes does not allow the names of many labels for proxies.
	AnnotationContainers = "compose.skein.dev/containers"
)

// Granted reports whether the annotations of a Namespace allow the socket.
func Granted(annotations map[string]string) bool { return annotations[AnnotationGrant] == Allow }

// LogsGranted reports whether the annotations of a Namespace allow the socket, and logs through it.
func LogsGranted(annotations map[string]string) bool {
	return Granted(annotations) && annotations[AnnotationLogs] == Allow
}

// LogsCommand returns the command that lets the socket of a namespace serve logs.
func LogsCommand(namespace string) string {
	return "skein annotate namespace " + namespace + " " + AnnotationLogs + "=" + Allow
}

// LogsConsequence describes AnnotationLogs.
func LogsConsequence(namespace string) string {
	return "the discovery socket of " + namespace + " serves the logs of all projects that it lists, which may contain passwords"
}

// Named returns the sorted namespaces that the annotations of a Namespace name with ListPrefix.
func Named(annotations map[string]string) (names []string) {
	for key, value := range annotations {
		if name, ok := strings.CutPrefix(key, ListPrefix); ok && value == Allow {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// Visible returns the sorted namespaces that the socket of a namespace lists, or nil if it has none.
func Visible(namespace string, annotations map[string]string) []string {
	if !Granted(annotations) {
		return nil
	}

	names := append(Named(annotations), namespace)
	slices.Sort(names)
	return slices.Compact(names)
}

// ListCommand returns the command that makes the socket of the namespace proxy list another one.
func ListCommand(proxy, listed string) string {
	return "skein annotate namespace " + proxy + " " + ListPrefix + listed + "=" + Allow
}

// Consequence describes a grant. visible includes the namespace proxy itself.
func Consequence(proxy string, visible []string) string {
	text := "the discovery socket of " + proxy + " lists the names, labels, addresses and resource usage of the services in "
	if len(visible) < 2 {
		return text + proxy
	}

	last := len(visible) - 1
	return text + strings.Join(visible[:last], ", ") + " and " + visible[last] + "; behind a proxy, these projects can redirect each other's sites"
}

// Network modes. Any other mode is the name of the container's first network.
const (
	ModeHost = "host"
	ModeNone = "none"
	// ModeShared is the mode of a container that uses the network of its workload's first one.
	ModeShared = "container"
)

// A Container describes one Compose service as Docker would run it. It has no variables and no command.
type Container struct {
	Project string `json:"project"`        // as Compose spells it
	Service string `json:"service"`        // as Compose spells it
	Name    string `json:"name,omitempty"` // container_name
	Image   string `json:"image"`

	Labels      map[string]string `json:"labels,omitempty"`
	Ports       []Port            `json:"ports,omitempty"`
	NetworkMode string            `json:"networkMode"`
	Networks    []Network         `json:"networks,omitempty"`
	Checked     bool              `json:"checked,omitempty"` // it has a health check
}

// A Port is an exposed port. It is repeated for each place where it is published.
type Port struct {
	Number   uint16 `json:"number"`
	Protocol string `json:"protocol"` // in lower case
	HostIP   string `json:"hostIP,omitempty"`
	HostPort uint16 `json:"hostPort,omitempty"`
}

// A Network is a Compose network, under the name that Docker gives it.
type Network struct {
	Name    string   `json:"name"`
	Aliases []string `json:"aliases,omitempty"`
}

// FormatContainers returns the value of AnnotationContainers.
func FormatContainers(containers []Container) string {
	text, _ := json.Marshal(containers) // strings and numbers always encode
	return string(text)
}

// ParseContainers returns the containers in a value of AnnotationContainers.
func ParseContainers(text string) ([]Container, error) {
	var containers []Container
	if err := json.Unmarshal([]byte(text), &containers); err != nil {
		return nil, fmt.Errorf("annotation %s: %w", AnnotationContainers, err)
	}
	return containers, nil
}
