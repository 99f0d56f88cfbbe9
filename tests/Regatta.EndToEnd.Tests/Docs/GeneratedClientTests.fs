/// docs/how-to/grpc.md, with Debian's protoc, generators, compilers and gRPC libraries.
module Regatta.EndToEnd.Tests.GeneratedClientTests

open System.IO
open Expecto
open Regatta.Testing.Nodes
open Regatta.Testing.Sites
open Regatta.EndToEnd.Tests.Http
open Regatta.EndToEnd.Tests.Packaging

let private page = "docs/how-to/grpc.md"

/// `prepare` makes the reader's project, and provides the libraries that a package manager would fetch.
let private case (language: string) (programs: string list) (file: string) (prepare: string list) =
    testCase $"the protos compile in {language}, and the program of {page} writes a key" (fun () ->
        List.iter (Machine.needsCommand page) ("protoc" :: programs)
        use fleet = Fleet.Real InProcess
        use scratch = new TempDirectory()
        let node = await (fleet.Leader())
        let program = List.exactlyOne (Page.blocks (language.ToLowerInvariant()) page language)
        File.WriteAllText(scratch.PathOf file, program.Replace("127.0.0.1:8443", node.Endpoint))
        let commands = Page.commands page language |> List.except [ "go mod tidy" ]
        Page.run scratch [] ([ $"cp -r src/Regatta.Protocol/protos '{scratch.Path}'"; $"cd '{scratch.Path}'" ] @ prepare @ commands)
        Expect.equal (await (output (node.Run "kv get greeting"))) "hello" "the value")

/// Creates a module that has Debian's libraries.
let debianGoModules =
    [ "export GOPROXY=off GOFLAGS='-mod=mod -trimpath'"
      "go mod init shop"
      // Debian's libraries lack the versions that they ask of each other, so each host's directory becomes one module.
      "for host in google.golang.org golang.org github.com; do"
      "  cp -r /usr/share/gocode/src/$host . && find $host -name go.mod -delete"
      "  (cd $host && go mod init $host)"
      "  go mod edit -require $host@v0.0.0 -replace $host=./$host"
      "done" ]

let private go = case "Go" [ "go"; "protoc-gen-go"; "protoc-gen-go-grpc" ] "main.go" debianGoModules

let private java =
    [ "ln -s \"$(command -v grpc_java_plugin)\" protoc-gen-grpc-java"
      "PATH=$PWD:$PATH"
      "mkdir lib"
      "ln -s /usr/share/java/{grpc-*,netty-*,protobuf,guava,perfmark-api,geronimo-annotation-1.3-spec}.jar lib" ]
    |> case "Java" [ "javac"; "grpc_java_plugin" ] "Hello.java"

let tests = testList "generated clients" [ go; java ]
