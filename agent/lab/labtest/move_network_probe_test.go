//go:build lab && hosts

package labtest

import (
	"bytes"
	"fmt"
	"maps"
	"net"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// portServers has the service behind each port that the files publish.
var portServers = map[int]string{8000: "proxy", 8001: "api", 8002: "db", 8003: "blog", 8004: "ledger", 8005: "admin", 8006: "torrent"}

// A target is an address that clients probe.
type target struct {
	name    string // as in the tables
	address string
	server  string // the name with which it must answer
	clients []string
}

// targets returns the targets that exist both in Docker and in skein. Every server listens on port
// 7001, which no file publishes.
func (s *networkServer) targets() []target {
	services := slices.Collect(maps.Keys(networkReplicas))
	machines := []string{"h1", "neighbor", "visitor"}
	all := slices.Concat(services, machines)

	var list []target
	for number, server := range portServers {
		port := strconv.Itoa(number)
		for _, host := range s.nodes {
			clients := all
			if host != "h1" {
				clients = []string{"neighbor", "visitor"}
			}
			list = append(list,
				target{host + ":" + port, net.JoinHostPort(publicAddress(host), port), server, clients},
				target{"[" + host + "]:" + port, net.JoinHostPort(publicAddress6(host), port), server, clients})
		}
		for _, loopback := range []string{"127.0.0.1:" + port, "[::1]:" + port} {
			list = append(list, target{loopback, loopback, server, []string{"h1"}})
		}
	}

	for _, service := range services {
		list = append(list, target{service, service + ":7001", service, except(services, service)})
	}
	for endpoint, address := range s.containers {
		service, _, _ := strings.Cut(endpoint, "@")
		list = append(list, target{endpoint, address + ":7001", service, except(all, service)})
	}

	return append(list,
		target{"vpn:7100", "vpn:7100", "torrent", except(services, "torrent")},
		target{"host.docker.internal", "host.docker.internal:7001", "host", services},
		target{"h1:7002", publicAddress("h1") + ":7002", "host", []string{"blog", "proxy"}},
		target{"gateway@edge", "172.30.0.1:7001", "host", []string{"proxy", "web"}},
		target{"db@shop_default:7000", s.containers["db@shop_default"] + ":7000", "db", []string{"neighbor"}},
		target{"neighbor", neighborAddress + ":7001", "neighbor", services},
		target{"visitor", visitorAddress + ":7001", "visitor", services})
}

func except(list []string, item string) []string {
	return slices.DeleteFunc(slices.Clone(list), func(other string) bool { return other == item })
}

// clusterTargets returns the addresses that only skein has: those of Pods and Services. Their clients
// are the host, the other machines, and the services that do not reach the target by name in Docker.
func (s *networkServer) clusterTargets() []target {
	addresses := map[string]string{} // of each service's Pods and Service

	var pods corev1.PodList
	s.object(&pods, "pods", "-A")
	for _, pod := range pods.Items {
		if isReady(&pod) {
			addresses[pod.Status.PodIP] = pod.Labels["app"]
		}
	}
	var services corev1.ServiceList
	s.object(&services, "services", "-A")
	for _, service := range services.Items {
		if networkReplicas[service.Name] > 0 && service.Name != "torrent" {
			addresses[service.Spec.ClusterIP] = service.Name
		}
	}

	inDocker := expand(dockerTable)
	var list []target
	for address, service := range addresses {
		clients := []string{"h1", "neighbor", "visitor"}
		for client := range networkReplicas {
			if client != service && inDocker[cell{client, service, "tcp"}] == closed {
				clients = append(clients, client)
			}
		}

		ports := []string{"7001"}
		if slices.Contains([]string{"db", "ledger", "admin"}, service) {
			ports = append(ports, "7000") // published, but not to other machines
		}
		for _, port := range ports {
			hostPort := net.JoinHostPort(address, port)
			list = append(list, target{service + " at " + hostPort, hostPort, service, clients})
		}
	}
	return list
}

// An answer is the reply of a target to one process of a client.
type answer struct {
	cell
	seenAs  string // the result of describe
	address string
	pid     string // of the client's container; empty on a machine
}

// probe lets all clients probe their targets at once. A client that cannot run has no answers, and is
// reported in failures.
func (s *networkServer) probe(targets []target, timeout time.Duration) (answers []answer, failures []string) {
	byClient := map[string][]target{}
	for _, t := range targets {
		for _, client := range t.clients {
			byClient[client] = append(byClient[client], t)
		}
	}

	var mu sync.Mutex
	var probes sync.WaitGroup
	replicas := findReplicas()
	for client, own := range byClient {
		pids := replicas[client]
		if networkReplicas[client] == 0 {
			pids = []string{""}
		}

		mu.Lock()
		if want := max(1, networkReplicas[client]); len(pids) != want {
			failures = append(failures, fmt.Sprintf("%s has %d containers, want %d", client, len(pids), want))
		}
		mu.Unlock()

		for _, pid := range pids {
			probes.Go(func() {
				got, err := s.probeFrom(client, pid, own, timeout)

				mu.Lock()
				defer mu.Unlock()
				answers = append(answers, got...)
				if err != nil {
					failures = append(failures, fmt.Sprintf("probe from %s: %v", client, err))
				}
			})
		}
	}
	probes.Wait()
	return answers, failures
}

// probeFrom runs the probe in the container of a process, or on a machine if pid is empty.
func (s *networkServer) probeFrom(client, pid string, targets []target, timeout time.Duration) ([]answer, error) {
	interval := time.Second
	if client == "neighbor" || client == "visitor" {
		interval = 200 * time.Millisecond // to notice a port that is only briefly open to other machines
	}
	args := []string{"probe", timeout.String(), interval.String()}
	byAddress := map[string]target{}
	for _, t := range targets {
		args = append(args, "tcp/"+t.address, "udp/"+t.address)
		byAddress[t.address] = t
	}

	cmd := exec.Command(s.program, args...)
	start := func() error { return startOn(client, cmd) }
	if pid != "" {
		cmd = exec.Command("nsenter", append([]string{"--target", pid, "--net", "--mount", "/bin/reach"}, args...)...)
		start = cmd.Start
	}
	var out bytes.Buffer
	cmd.Stdout = &out
	if err := start(); err != nil {
		return nil, err
	}
	if err := cmd.Wait(); err != nil {
		return nil, err
	}

	var answers []answer
	for line := range strings.Lines(out.String()) {
		var probed, server, source string
		if _, err := fmt.Sscan(line, &probed, &server, &source); err != nil {
			return nil, fmt.Errorf("parse %q: %w", line, err)
		}
		protocol, address, _ := strings.Cut(probed, "/")
		t := byAddress[address]

		a := answer{cell{client, t.name, protocol}, s.describe(source), source, pid}
		if server != t.server {
			a.seenAs += " at " + server
		}
		answers = append(answers, a)
	}
	return answers, nil
}
