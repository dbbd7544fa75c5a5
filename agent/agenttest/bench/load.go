package main

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"

	refs "github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"github.com/skein-dev/skein/agent/lab/place"
)

const responderImage = "localhost/responder:v1"

// buildResponder returns the path of an archive with the image of the program in ./responder.
func buildResponder(ctx context.Context, dir string) (string, error) {
	img, err := buildImage(ctx, dir, "responder")
	if err != nil {
		return "", err
	}
	archive := filepath.Join(dir, "responder.tar")
	return archive, tarball.WriteToFile(archive, refs.MustParseReference(responderImage), img)
}

// A requestPath leads from a client to a responder.
type requestPath struct {
	from    place.Place
	address string
}

// rate returns the responses per second in one round. The clients run in a child process inside the
// namespace, because entering it for each connection would cost more than the request.
func (p requestPath) rate(ctx context.Context, keepAlive bool) (float64, error) {
	var out bytes.Buffer
	cmd := exec.CommandContext(ctx, "/proc/self/exe", "load", p.address, strconv.FormatBool(keepAlive))
	cmd.Stdout = &out
	cmd.Stderr = &out
	if err := p.from.Do(cmd.Start); err != nil {
		return 0, err
	}
	if err := cmd.Wait(); err != nil {
		return 0, fmt.Errorf("send requests to %s: %w: %s", p.address, err, bytes.TrimSpace(out.Bytes()))
	}
	return strconv.ParseFloat(out.String(), 64)
}

// loadChild is the child process of rate.
func loadChild(ctx context.Context, address string, keepAlive bool) error {
	rate, err := requests(ctx, new(net.Dialer).DialContext, []string{address}, keepAlive)
	if err != nil {
		return err
	}
	_, err = fmt.Fprint(os.Stdout, rate)
	return err
}

// compareRates reports the rate of own relative to that of other, with and without keep-alive. The paths
// take turns, and the one that starts alternates.
func (b *bench) compareRates(ctx context.Context, name, goal string, own, other requestPath, otherName string) error {
	paths := []requestPath{own, other}
	for _, p := range paths { // also a warm-up
		err := pollUntil(ctx, "wait for responses", func() (bool, error) {
			_, err := p.rate(ctx, true)
			return true, err
		})
		if err != nil {
			return err
		}
	}

	for _, keepAlive := range []bool{true, false} {
		f := figure{name: name + ", new connections", unit: "x", goal: goal, higherIsBetter: true}
		if keepAlive {
			f.name = name + ", keep-alive"
		}

		rates := map[requestPath][]float64{}
		for i := range b.runs {
			for _, p := range paths {
				rate, err := p.rate(ctx, keepAlive)
				if err != nil {
					return err
				}
				rates[p] = append(rates[p], rate)
			}
			f.values = append(f.values, rates[own][i]/rates[other][i])
			slices.Reverse(paths)
		}

		f.baseline = fmt.Sprintf("%s: %.0f requests/s", otherName, median(rates[other]))
		b.report(f)
	}
	return nil
}
