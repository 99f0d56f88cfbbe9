namespace Regatta.Testing

open System
open System.Collections.Generic
open System.IO
open Microsoft.Extensions.Logging.Abstractions
open Regatta.Security

/// CAs and the certificates that they issue, as files of a directory: NAME.crt and NAME.key.
/// Their validity begins earlier by `backdated`, so that it also covers the time of a simulation.
type IssuedCertificates(directory: string, ?backdated: TimeSpan) =
    let backdated = defaultArg backdated TimeSpan.Zero
    let issuedAt = DateTimeOffset.UtcNow - backdated
    let day = TimeSpan.FromDays 1.0
    let authorities = Dictionary<string, CertificateAuthority>()
    let file name = Path.Combine(directory, name)

    let write name (struct (certificate: string, key: string)) =
        File.WriteAllText(file (name + ".crt"), certificate)
        File.WriteAllText(file (name + ".key"), key)

    do Directory.CreateDirectory directory |> ignore

    /// Creates a CA, old enough to have issued certificates that have expired.
    member _.CreateAuthority(authority: string) =
        let created = CertificateAuthority.Create(authority, issuedAt - 3.0 * day, backdated + 30.0 * day)
        authorities[authority] <- created
        write authority (struct (created.Certificate, created.Key))

    /// NAME.crt lists these CAs.
    member _.Trust(name: string, trusted: string list) =
        File.WriteAllText(
            file (name + ".crt"),
            trusted |> List.map (fun authority -> authorities[authority].Certificate) |> String.concat ""
        )

    /// Issues a certificate for these hosts, or a client's if there are none. It is valid for a day, which began so many days ago.
    member _.Issue(authority: string, name: string, hosts: string list, ?age: float) =
        write name (authorities[authority].Issue(name, Array.ofList hosts, issuedAt - (defaultArg age 0.0) * day, backdated + day))

    /// The paths of a certificate and its key, if there is one, and of the CAs to trust.
    member _.Files(name: string option, trusted: string) =
        let pathOf extension = name |> Option.map (fun name -> file (name + extension)) |> Option.defaultValue ""
        CertificateFiles(Certificate = pathOf ".crt", Key = pathOf ".key", Authorities = file (trusted + ".crt"))

    /// The files as a process uses them. One whose clock is so many days late takes expired certificates for good ones.
    member certificates.Store(name: string option, trusted: string, ?late: float) =
        let clock =
            { new TimeProvider() with
                member _.GetUtcNow() = TimeProvider.System.GetUtcNow() - (defaultArg late 0.0) * day }

        CertificateStore(certificates.Files(name, trusted), clock, NullLogger.Instance)
