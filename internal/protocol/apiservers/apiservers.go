// Package apiservers defines the HTTP headers with which agents help the CLI to fail over. They
// travel with ordinary calls, so learning about other nodes costs no request.
package apiservers

import (
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"sync"
)

const (
	// HeaderList in a request asks for HeaderNode and HeaderShared in the response. Only an
	// authenticated caller gets them.
	HeaderList = "Skein-List-Servers"
	// HeaderNode has one value for each HOST:PORT at which a node serves the API.
	HeaderNode = "Skein-Node-Server"
	// HeaderShared has one value for each HOST:PORT that outlives any single node: the router's
	// floating address, and then the managed names.
	HeaderShared = "Skein-Shared-Server"
	// HeaderNoLeader marks a response from a node that knows no leader.
	HeaderNoLeader = "Skein-No-Leader"
)

// Annotation records the HOST:PORT at which a workstation reached a node's API. It differs from the
// advertised address if the nodes use a private network.
const Annotation = "cli.skein.dev/api-address"

// MaxNodes is the number of nodes that a response lists at most.
const MaxNodes = 32

// maxAddresses allows for two addresses of each node.
const maxAddresses = 2 * MaxNodes

var hostName = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[A-Za-z0-9_][A-Za-z0-9_.-]{0,252}$`) })

// Clean returns the first valid and distinct addresses of a list.
func Clean(list []string) []string {
	var out []string
	for _, address := range list {
		if len(out) < maxAddresses && valid(address) && !slices.Contains(out, address) {
			out = append(out, address)
		}
	}
	return out
}

func valid(address string) bool {
	host, port, err := net.SplitHostPort(address)
	if err != nil || net.JoinHostPort(host, port) != address {
		return false
	}
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
		return false
	}
	if addr, err := netip.ParseAddr(host); err == nil {
		return addr.Zone() == "" && !addr.IsUnspecified()
	}
	return hostName().MatchString(host)
}
