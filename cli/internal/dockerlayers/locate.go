package dockerlayers

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/skein-dev/skein/internal/docker/dockerengine"
)

// ErrUnsupported means that the engine does not store a container's files as an overlay.
var ErrUnsupported = errors.New("Docker's storage driver is not overlay2") //nolint:staticcheck // a proper name

// IsSupported reports whether the engine uses overlays. The driver has another name in the containerd image store.
func (c *Copier) IsSupported() bool {
	return c.Info.Driver == "overlay2" || c.Info.Driver == "overlayfs"
}

// Locate returns the upper directory of a container, whether it runs or not.
func (c *Copier) Locate(ctx context.Context, container dockerengine.Container) (string, error) {
	if !c.IsSupported() {
		return "", ErrUnsupported
	}
	if !dockerengine.UsesContainerdStore(c.Info) {
		if driver := container.GraphDriver; driver != nil && driver.Data["UpperDir"] != "" {
			return driver.Data["UpperDir"], nil
		}
		return "", fmt.Errorf("container %s has no upper directory", container.Name)
	}

	// Docker reports no directory for this store. Before version 27, it does not name containerd's socket either.
	run := filepath.Dir(c.Socket)
	sockets := []string{filepath.Join(run, "docker/containerd/containerd.sock"), filepath.Join(run, "containerd/containerd.sock")}
	namespace := "moby"
	if containerd := c.Info.Containerd; containerd != nil && containerd.Address != "" {
		sockets = []string{containerd.Address}
		namespace = cmp.Or(containerd.Namespaces.Containers, namespace)
	}

	var err error
	for _, socket := range sockets {
		var dir string
		dir, err = upperDir(ctx, socket, namespace, container.ID)
		if err == nil {
			return dir, nil
		}
	}
	return "", fmt.Errorf("ask containerd for the files of container %s: %w", container.Name, err)
}

// The numbers of the fields in containerd's MountsRequest, MountsResponse and Mount.
const (
	fieldSnapshotter, fieldKey = 1, 2
	fieldMounts                = 1
	fieldOptions               = 4
)

// upperDir makes one call to containerd, whose client would link gRPC into the CLI.
func upperDir(ctx context.Context, socket, namespace, id string) (string, error) {
	request := protowire.AppendString(protowire.AppendTag(nil, fieldSnapshotter, protowire.BytesType), "overlayfs")
	request = protowire.AppendString(protowire.AppendTag(request, fieldKey, protowire.BytesType), id)
	response, err := call(ctx, socket, namespace, "containerd.services.snapshots.v1.Snapshots/Mounts", request)
	if err != nil {
		return "", err
	}

	for _, mount := range valuesOf(response, fieldMounts) {
		for _, option := range valuesOf(mount, fieldOptions) {
			if dir, found := strings.CutPrefix(string(option), "upperdir="); found {
				return dir, nil
			}
		}
	}
	return "", errors.New("its snapshot has no upper directory")
}

// call makes a unary gRPC call. Each message follows a flag for compression and its length.
func call(ctx context.Context, socket, namespace, method string, message []byte) ([]byte, error) {
	const headerSize, maxResponse = 5, 1 << 20
	transport := &http.Transport{Protocols: new(http.Protocols)}
	transport.Protocols.SetUnencryptedHTTP2(true)
	transport.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	}
	defer transport.CloseIdleConnections()

	body := append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(message))), message...)
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://containerd/"+method, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Header = http.Header{"Content-Type": {"application/grpc"}, "Te": {"trailers"}, "Containerd-Namespace": {namespace}}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()

	body, err = io.ReadAll(io.LimitReader(resp.Body, maxResponse))
	if err != nil {
		return nil, err
	}
	if len(body) < headerSize {
		return nil, errors.New(cmp.Or(resp.Header.Get("Grpc-Message"), resp.Trailer.Get("Grpc-Message"), "the response is empty"))
	}
	return body[headerSize:], nil
}

// valuesOf returns the values of a repeated string or message.
func valuesOf(message []byte, field protowire.Number) (values [][]byte) {
	for len(message) > 0 {
		number, kind, size := protowire.ConsumeField(message)
		if size < 0 {
			return nil
		}
		if number == field && kind == protowire.BytesType {
			value, _ := protowire.ConsumeBytes(message[protowire.SizeTag(number):])
			values = append(values, value)
		}
		message = message[size:]
	}
	return values
}
