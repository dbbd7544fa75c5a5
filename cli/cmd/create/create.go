// Package create implements the create commands.
package create

import (
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/spec"
)

func NewCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:     "create",
		Category: cmdutil.GroupChange,
		Usage:    "create an object without a manifest",
		Subcommands: []*cli.Command{
			{
				Name: "configmap", Aliases: []string{"cm"}, ArgsUsage: "NAME [--from-literal KEY=VALUE] [--from-file [KEY=]PATH]",
				Usage: "create a ConfigMap from files and values",
				UsageText: `skein create configmap app --from-literal mode=fast --from-literal level=info
skein create configmap app --from-file nginx.conf --from-file site=sites/a.conf
skein create configmap app --from-file conf/            each file of a folder, not of those below
skein create configmap app --from-env-file .env         each line KEY=VALUE
skein create configmap app --from-file conf/ --dry-run -o yaml | skein apply -f -   to change it`,
				Description: "The key of a file is its name, or the KEY before it. The limit is 1 MiB in all. A change makes a new revision of the Deployments that use the ConfigMap.",
				Flags:       append(append(dataFlags(), immutableFlag()), createAndWaitFlags()...),
				Action:      s.Action(createConfigMap),
			},
			createSecretCommand(s),
			createDeploymentCommand(s),
			createJobCommand(s),
			createCronJobCommand(s),
			createQuotaCommand(s),
			createClaimCommand(s),
			createPriorityClassCommand(s),
			createServiceCommand(s),
			createBudgetCommand(s),
			createServiceAccountCommand(s),
			createRoleCommand(s, "role", "Role"), createRoleCommand(s, "clusterrole", "ClusterRole"),
			createBindingCommand(s, "rolebinding", "RoleBinding"), createBindingCommand(s, "clusterrolebinding", "ClusterRoleBinding"),
			{
				Name: "namespace", Aliases: []string{"ns"}, ArgsUsage: "NAME",
				Usage:     "create a namespace",
				UsageText: "skein create namespace shop",
				Flags:     createFlags(),
				Action: func(c *cli.Context) error {
					return create(s, c, "namespace", func() (dataObject, error) { return dataObject{Kind: "Namespace"}, nil })
				},
			},
		},
	}
}

func createSecretCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name: "secret", Usage: "create a Secret from files and values, for a registry, or from a certificate",
		Subcommands: []*cli.Command{
			{
				Name: "generic", ArgsUsage: "NAME [--from-literal KEY=VALUE] [--from-file [KEY=]PATH]",
				Usage: "create a Secret from files and values",
				UsageText: `skein create secret generic db --from-file password=password.txt
skein create secret generic db --random password                   a new password, which nobody has to know
pass db | skein create secret generic db --from-file password=-    from standard input, so that no history has it
skein create secret generic db --from-env-file .env
skein create secret generic db --from-file password=new.txt --dry-run -o yaml | skein apply -f -   to change it`,
				Description: "Values are stored as they are, including the newline at the end of a file. The cluster encrypts them before it stores them.",
				Flags: append(append(
					dataFlags(),
					&cli.StringSliceFlag{Name: "random", Usage: "`KEY` with a password made at random, of 26 letters and digits; may be repeated"},
					&cli.StringFlag{Name: "type", Usage: "`TYPE` such as kubernetes.io/basic-auth; else Opaque"},
					immutableFlag(),
				), createAndWaitFlags()...),
				Action: s.Action(createGeneric),
			},
			{
				Name: "docker-registry", ArgsUsage: "NAME --docker-username USER --docker-password PASSWORD",
				Usage: "create a Secret with registry credentials, for imagePullSecrets",
				UsageText: `skein create secret docker-registry login --docker-server registry.example.com --docker-username me --docker-password "$PASSWORD"
skein create secret docker-registry login --from-file ~/.docker/config.json`,
				Flags: append([]cli.Flag{
					&cli.StringFlag{Name: "docker-server", Value: "https://index.docker.io/v1/", Usage: "the `SERVER` of the images"},
					&cli.StringFlag{Name: "docker-username", Usage: "the `USER` there"},
					&cli.StringFlag{Name: "docker-password", Usage: "that user's `PASSWORD`, or - to read it from standard input"},
					&cli.StringFlag{Name: "docker-email", Usage: "an `ADDRESS`, for registries that want one"},
					&cli.StringFlag{Name: "from-file", Usage: "the `FILE` in which docker keeps all this, in place of it"},
					immutableFlag(),
				}, createAndWaitFlags()...),
				Action: s.Action(createRegistry),
			},
			{
				Name: "tls", ArgsUsage: "NAME --cert FILE --key FILE",
				Usage:     "create a Secret from a certificate and its key",
				UsageText: "skein create secret tls site --cert site.crt --key site.key",
				Flags: append([]cli.Flag{
					&cli.StringFlag{Name: "cert", Usage: "the `FILE` of the certificate, PEM, with those that it depends on"},
					&cli.StringFlag{Name: "key", Usage: "the `FILE` of its private key, PEM"},
					immutableFlag(),
				}, createAndWaitFlags()...),
				Action: s.Action(createTLS),
			},
		},
	}
}

func dataFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringSliceFlag{Name: "from-literal", Usage: "`KEY=VALUE`; may be repeated"},
		&cli.StringSliceFlag{Name: "from-file", Usage: "`[KEY=]PATH` of a file, a folder, or - for standard input; may be repeated"},
		&cli.StringSliceFlag{Name: "from-env-file", Usage: "a `FILE` with lines KEY=VALUE; may be repeated, not with the other two"},
	}
}

func createFlags() []cli.Flag {
	return []cli.Flag{
		&cli.BoolFlag{Name: "dry-run", Usage: "check it, change nothing; with -o print the manifest"},
		&cli.StringFlag{Name: "output", Aliases: []string{"o"}, Usage: "`FORMAT` name, or with --dry-run yaml or json"},
	}
}

// createAndWaitFlags are those for what Deployments read: they follow, and are waited for.
func createAndWaitFlags() []cli.Flag { return append(createFlags(), cmdutil.WaitFlags()...) }

// immutableFlag is for what has data.
func immutableFlag() cli.Flag {
	return &cli.BoolFlag{Name: "immutable", Usage: "it can never be changed, only deleted"}
}

// A dataObject is a ConfigMap, a Secret or a Namespace, in the order in which people
// write them.
type dataObject struct {
	APIVersion string            `json:"apiVersion"`
	Kind       string            `json:"kind"`
	Metadata   spec.Meta         `json:"metadata"`
	Type       string            `json:"type,omitempty"`
	Immutable  bool              `json:"immutable,omitempty"`
	Data       any               `json:"data,omitempty"`       // map[string]string, of a Secret map[string][]byte
	BinaryData map[string][]byte `json:"binaryData,omitempty"` // of a ConfigMap: what is no text
}

// create makes an object of the kind that does not exist yet. What it holds is told to
// nobody but the server, and to standard output where that was asked for.
func create(s *cmdutil.Session, c *cli.Context, kind string, fill func() (dataObject, error)) error {
	name, err := nameToCreate(c)
	if err != nil {
		return err
	}
	object, err := fill()
	if err != nil {
		return err
	}
	object.APIVersion, object.Metadata.Name, object.Immutable = "v1", name, c.Bool("immutable")
	if kind != "namespace" {
		object.Metadata.Namespace = c.String("namespace")
	}
	return createObject(s, c, kind, object)
}
