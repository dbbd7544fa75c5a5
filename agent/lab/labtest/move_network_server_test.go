//go:build lab && hosts

package labtest

import (
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// networkProjects lists the directories in testdata/network.
var networkProjects = []string{"blog", "books", "front", "shop"}

// networkReplicas has the number of containers of each service in these projects.
var networkReplicas = map[string]int{"proxy": 1, "web": 2, "api": 1, "db": 1, "blog": 1, "ledger": 1, "admin": 1, "vpn": 1, "torrent": 1}

// networkServer is a server whose services, host, neighbor and visitor all run the program "reach".
type networkServer struct {
	*dockerServer
	program string   // path of reach on this machine
	nodes   []string // whose published ports are probed

	subnets    map[string]netip.Prefix // by network, as Docker first had them
	containers map[string]string       // addresses by SERVICE@NETWORK, of the services that have one container
}

func startNetworkServer(t *testing.T) *networkServer {
	t.Helper()
	s := &networkServer{dockerServer: startVisitedServer(t, "testdata/network"), program: filepath.Join(t.TempDir(), "reach"), nodes: []string{"h1"}}

	build := exec.CommandContext(t.Context(), "go", "build", "-o", s.program, "../hosts/docker/testdata/reach")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if got := s.do(build); got.code != 0 {
		t.Fatalf("build reach: %s", got.err)
	}
	s.onWorkstation("scp " + s.program + " h1:/usr/local/bin")
	s.sh("sh start")

	for _, machine := range []string{"neighbor", "visitor"} {
		server := exec.CommandContext(t.Context(), s.program, "serve", machine, ":7001")
		s.check(startOn(machine, server))
		t.Cleanup(func() { _ = server.Wait() }) // the context has killed it
	}

	// The neighbor sends packets for containers, Pods and Services to the server.
	for _, prefix := range []string{"172.16.0.0/12", "10.0.0.0/8"} {
		route := exec.CommandContext(t.Context(), "ip", "route", "add", prefix, "via", publicAddress("h1"))
		s.check(startOn("neighbor", route))
		s.check(route.Wait())
	}

	s.readDockerSubnets()
	return s
}

func (s *networkServer) readDockerSubnets() {
	s.subnets = map[string]netip.Prefix{}
	text := s.sh(`docker network inspect --format '{{.Name}} {{(index .IPAM.Config 0).Subnet}}' $(docker network ls --quiet --filter driver=bridge)`)
	for line := range strings.Lines(text) {
		fields := strings.Fields(line)
		s.subnets[fields[0]] = netip.MustParsePrefix(fields[1])
	}
}

func (s *networkServer) readDockerAddresses() {
	const format = `{{$service := index .Config.Labels "com.docker.compose.service"}}` +
		`{{range $network, $e := .NetworkSettings.Networks}}{{$service}}@{{$network}}={{$e.IPAddress}} {{end}}`

	s.containers = map[string]string{}
	for entry := range strings.FieldsSeq(s.sh("docker inspect --format '" + format + "' $(docker ps --quiet)")) {
		endpoint, address, _ := strings.Cut(entry, "=")
		service, _, _ := strings.Cut(endpoint, "@")
		if networkReplicas[service] == 1 {
			s.containers[endpoint] = address
		}
	}
}

// findReplicas returns the IDs, on this machine, of the processes of each service on any host.
func findReplicas() map[string][]string {
	replicas := map[string][]string{}
	paths, _ := filepath.Glob("/proc/[0-9]*/cmdline") // the pattern is valid
	for _, path := range paths {
		text, _ := os.ReadFile(path) // the process may have exited
		args, isServer := strings.CutPrefix(string(text), "reach\x00serve\x00")
		if !isServer {
			continue
		}

		dir := filepath.Dir(path)
		cgroups, _ := os.ReadFile(filepath.Join(dir, "cgroup"))
		if strings.Contains(string(cgroups), "/skein-lab/"+name+"/") {
			service, _, _ := strings.Cut(args, "\x00")
			replicas[service] = append(replicas[service], filepath.Base(dir))
		}
	}
	return replicas
}

// describe returns the name that the tables use for a client's address.
func (s *networkServer) describe(text string) string {
	known := map[string]string{neighborAddress: "neighbor", visitorAddress: "visitor", "172.30.0.10": "fixed address"}
	for _, host := range s.nodes {
		known[publicAddress(host)] = "server"
	}
	if known[text] != "" {
		return known[text]
	}

	addr, _ := netip.ParseAddr(text) // no prefix contains an invalid address
	for network, subnet := range s.subnets {
		if addr == subnet.Addr().Next() {
			return "gateway of " + network
		}
		if subnet.Contains(addr) {
			return "subnet of " + network
		}
	}
	if netip.MustParsePrefix("248.0.0.0/6").Contains(addr) {
		return "stand-in"
	}
	if netip.MustParsePrefix("10.64.0.0/12").Contains(addr) {
		return "cluster address"
	}
	return text
}
