/// Finds the bytes of a secret in real files, also while a node runs.
module Regatta.Testing.Secrets

open System
open System.IO
open System.Security.Cryptography
open System.Text

/// Text without repetitions, which LZ4 stores as it is.
let create (name: string) = SHA256.HashData(Encoding.UTF8.GetBytes name) |> Convert.ToHexString

/// A node opens its locks, and small files that it is replacing, without sharing them. They hold no values.
let private isExclusive (path: string) = [ "lock"; "LOCK"; ".tmp" ] |> List.exists (fun (ending: string) -> path.EndsWith ending)

/// The files with any quarter of the secret, as relative paths. A block's end or a chance match of LZ4 may split one quarter.
let rec filesWith (secret: string) (directory: string) : string list =
    let quarters = secret |> Seq.splitInto 4 |> Seq.map String |> List.ofSeq

    let hasSecret (path: string) =
        use reader = new StreamReader(OpenFiles.read path, Encoding.Latin1, false)
        let content = reader.ReadToEnd()
        quarters |> List.exists (fun quarter -> content.Contains quarter)

    try
        [ for path in Directory.GetFiles(directory, "*", SearchOption.AllDirectories) do
              if not (isExclusive path) && hasSecret path then Path.GetRelativePath(directory, path) ]
    with
    // The secret may have moved to a file that is not listed.
    | :? FileNotFoundException
    | :? DirectoryNotFoundException when Directory.Exists directory -> filesWith secret directory
