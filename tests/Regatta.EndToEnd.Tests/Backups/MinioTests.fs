/// Backups in a real S3 server, which checks signatures, regions and checksums.
module Regatta.EndToEnd.Tests.MinioTests

open System
open Expecto
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Testing.Sites

let private user, password, region = "regatta", "a-long-password", "eu-west-3"

let tests =
    onRealNodes "a backup in MinIO with Object Lock is restored, and a lifecycle rule for its files fails the next one" (fun fleet ->
        task {
            List.iter (Machine.needsCommand "a real S3 server") [ "minio"; "mc" ]
            use ports = Ports.Take()
            let address = $"127.0.0.1:{ports.Rest}"
            let settings = [ $"MINIO_ROOT_USER={user}"; $"MINIO_ROOT_PASSWORD={password}"; $"MINIO_SITE_REGION={region}" ]
            let offline = [ "MINIO_UPDATE=off"; "MINIO_BROWSER=off"; $"""HOME={fleet.Path "home"}""" ]

            use _server =
                new BackgroundProcess("env", settings @ offline @ [ "minio"; "server"; fleet.Path "minio"; "--address"; address ])

            let mc (line: string) =
                Machine.runOrFail "env" (offline @ [ $"MC_HOST_s=http://{user}:{password}@{address}"; "mc"; yield! line.Split ' ' ])
                |> ignore

            List.iter mc [ "ready s"; "mb --with-lock s/locked"; "retention set --default compliance 1d s/locked" ]
            let! node = fleet.Leader()
            let! _ = node.Put("color", "blue")

            let backup (line: string) =
                let credentials = [ $"AWS_ACCESS_KEY_ID={user}"; $"AWS_SECRET_ACCESS_KEY={password}"; "AWS_EC2_METADATA_DISABLED=true" ]
                let store = [ "-uAWS_REGION"; $"AWS_DEFAULT_REGION={region}"; $"AWS_ENDPOINT_URL=http://{address}" ]
                let command = [ Build.regatta; "backup"; yield! line.Split ' '; "s3://locked/eu"; "--endpoints"; node.Endpoint ]
                Machine.run (TimeSpan.FromMinutes 1.) "env" (store @ credentials @ command)

            for line in [ "create"; "create"; "prune --keep 1"; "verify"; "restore --tables default --as copy" ] do
                let result = backup line
                Expect.equal result.ExitCode 0 $"{line}: {result.Error}"

            do! untilPrints "blue" (fun () -> node.Run "kv get color -t copy")
            mc "ilm rule add --expire-days 7 --prefix eu/files/ s/locked"
            let failed = backup "create"
            Expect.stringContains failed.Error "the storage will delete files that it shares with earlier backups" "the error"
            Expect.equal failed.ExitCode 1 "the exit code"
        })
