// A stand-in for `docker compose config --format json`, for running the tests without Docker Compose. It uses the
// same library, and builds in a tenth of the time.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"strings"

	"github.com/compose-spec/compose-go/v2/cli"
)

func main() {
	var files, profiles []string
	flag.Func("f", "a compose file", func(path string) error { files = append(files, path); return nil })
	flag.Func("profile", "a profile whose services are included", func(name string) error { profiles = append(profiles, name); return nil })
	flag.Parse()
	if flag.Arg(0) == "version" {
		fmt.Println("compose-go")
		return
	}
	text, err := read(files, profiles)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	fmt.Println(strings.ReplaceAll(text, "$", "$$"))
}

func read(files, profiles []string) (string, error) {
	options, err := cli.NewProjectOptions(
		files, cli.WithOsEnv, cli.WithEnvFiles(), cli.WithDotEnv, cli.WithDefaultProfiles(profiles...), cli.WithDiscardEnvFile,
	)
	if err != nil {
		return "", err
	}
	project, err := options.LoadProject(context.Background())
	if err != nil {
		return "", err
	}
	if project, err = project.WithServicesEnvironmentResolved(true); err != nil {
		return "", err
	}
	text, err := project.MarshalJSON()
	return string(text), err
}
