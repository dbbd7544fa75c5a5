package client

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/skein-dev/skein/cli/internal/clierr"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// AdvertisedAddress returns an API address that other hosts can reach, preferring the leader's.
func (c *Cluster) AdvertisedAddress(ctx context.Context) (string, error) {
	resp, err := c.Get(ctx, &skeinv1.GetRequest{Kind: "nodes", Format: skeinv1.Format_FORMAT_JSON})
	if err != nil {
		return "", err
	}
	var nodes struct {
		Items []struct {
			Metadata struct {
				Labels      map[string]string `json:"labels"`
				Annotations map[string]string `json:"annotations"`
			} `json:"metadata"`
		} `json:"items"`
	}
	if err := json.Unmarshal(resp.GetDocument(), &nodes); err != nil {
		return "", fmt.Errorf("decode nodes: %w", err)
	}
	found := ""
	for _, node := range nodes.Items {
		address := node.Metadata.Annotations["skein.dev/advertise"]
		if found == "" || address != "" && node.Metadata.Labels["skein.dev/leader"] == "true" {
			found = address
		}
	}
	if found == "" {
		return "", clierr.Failed("", "no node has an advertised address")
	}
	return found, nil
}
