// Command gen writes the messages of the services that the client calls. It reads the descriptors that `make gen` has
// compiled, so it needs no protoc.
package main

//go:generate go run .

import (
	"bytes"
	"log"
	"os"
	"os/exec"
	"path/filepath"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/pluginpb"
)

const here = "github.com/lockstep-dev/lockstep/clients/go/lockstepgrpc/internal/gen"

func main() {
	var descriptors descriptorpb.FileDescriptorSet
	check(proto.Unmarshal(must(os.ReadFile("../../../../../libs/proto/src/gen/descriptors.bin")), &descriptors))
	request := &pluginpb.CodeGeneratorRequest{Parameter: new("module=" + here)}
	for _, file := range descriptors.File {
		switch service := filepath.Base(file.GetName()); service {
		case "session.proto", "lock.proto", "queue.proto", "schedule.proto", "cache.proto":
			// The comments are in the protos.
			file.SourceCodeInfo = nil
			folder := filepath.Base(filepath.Dir(filepath.Dir(file.GetName()))) + "pb"
			file.Options = &descriptorpb.FileOptions{GoPackage: new(here + "/" + folder)}
			request.ProtoFile, request.FileToGenerate = append(request.ProtoFile, file), append(request.FileToGenerate, file.GetName())
		}
	}
	plugin := exec.Command("go", "run", "google.golang.org/protobuf/cmd/protoc-gen-go")
	plugin.Stdin, plugin.Stderr = bytes.NewReader(must(proto.Marshal(request))), os.Stderr
	var response pluginpb.CodeGeneratorResponse
	check(proto.Unmarshal(must(plugin.Output()), &response))
	if response.Error != nil {
		log.Fatal(response.GetError())
	}
	for _, file := range response.File {
		check(os.MkdirAll(filepath.Dir(file.GetName()), 0o777))
		check(os.WriteFile(file.GetName(), []byte(file.GetContent()), 0o666))
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
