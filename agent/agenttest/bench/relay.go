package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/skein-dev/skein/agent/lab/place"
)

const relayedProject = `
services:
  web:
    image: ` + responderImage + `
    ports: ["127.0.0.1:8001:8080", "8002:8080"]
`

// visitorScript gives a server an IPv6 address, and its switch one in another prefix, as a public visitor
// has. Its argument is the name of the lab.
const visitorScript = `
ip -n "skein-$1-n1" address add 2001:db8:1::1/64 dev eth0 nodad
ip -n "skein-$1-n1" route add 2001:db8:2::/64 dev eth0
ip -n "skein-$1-switch" address add 2001:db8:2::1/64 dev br0 nodad
ip -n "skein-$1-switch" route add 2001:db8:1::/64 dev br0
`

// relayRates compares the relay with docker-proxy, which serves the same ports in Docker.
func relayRates(ctx context.Context, b *bench) error {
	if b.bin != ownBuild {
		return nil // release 0.7.0 serves no IPv6
	}
	archive, err := buildResponder(ctx, b.dir)
	if err != nil {
		return err
	}
	file := filepath.Join(b.dir, "relayed.yaml")
	if err := os.WriteFile(file, []byte(relayedProject), 0o600); err != nil {
		return err
	}

	var labs []string
	for _, system := range []string{systemDirectories, systemDocker} {
		r, err := b.startServer(ctx, system, archive)
		if err != nil {
			return fmt.Errorf("start %s: %w", system, err)
		}
		defer r.down()

		if err := runQuiet(ctx, "sh", "-ec", visitorScript, "sh", r.labName); err != nil {
			return err
		}
		if err := r.apply("relayed", file); err != nil {
			return err
		}
		labs = append(labs, r.labName)
	}

	compare := func(name, client, address string) error {
		own := requestPath{place.Node(labs[0], client), address}
		docker := requestPath{place.Node(labs[1], client), address}
		return b.compareRates(ctx, name, "2 of docker-proxy", own, docker, "docker-proxy")
	}
	return errors.Join(
		compare("requests to a port on 127.0.0.1", serverNode, "127.0.0.1:8001"),
		compare("requests over IPv6", "switch", "[2001:db8:1::1]:8002"),
	)
}
