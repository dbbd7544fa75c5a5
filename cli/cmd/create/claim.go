package create

import (
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/spec"
)

func createClaimCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name: "persistentvolumeclaim", Aliases: []string{"pvc"}, ArgsUsage: "NAME [--size SIZE]",
		Usage: "create a PersistentVolumeClaim, as for a volume that a Compose file calls external",
		UsageText: `skein create pvc data
skein -n shop create pvc media --size 200Gi`,
		Description: "Its volume is made with the first Pod that uses it.",
		Flags:       append([]cli.Flag{&cli.StringFlag{Name: "size", Value: spec.DefaultClaimSize, Usage: "`SIZE` that it asks for"}}, createFlags()...),
		Action: func(c *cli.Context) error {
			name, err := nameToCreate(c)
			if err != nil {
				return err
			}
			return createObject(s, c, "persistentvolumeclaim", map[string]any{
				"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": spec.Meta{Name: name, Namespace: c.String("namespace")},
				"spec": map[string]any{
					"accessModes": []string{"ReadWriteOnce"}, "resources": map[string]any{"requests": map[string]string{"storage": c.String("size")}},
				},
			})
		},
	}
}
