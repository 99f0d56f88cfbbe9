using System.CommandLine;
using System.Net;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Platform;
using Regatta.Security;

namespace Regatta.Cli.Commands;

internal static class CertsCommand
{
    private const string CaName = "ca";
    private const string JoinCaName = "join-ca";

    private static readonly TimeSpan CaLifetime = TimeSpan.FromDays(3650);

    public static Command Create(CommandContext context) => new("certs", "Create TLS certificates.") { BuildCreate(context) };

    private static Command BuildCreate(CommandContext context)
    {
        ValueOption<string> directory = new(
            "--dir", "DIR",
            "Output directory. An existing ca.crt and ca.key are reused. The command fails rather than overwrite any other file.",
            defaultValue: "certs");
        ValueOption<string> nodes = new("--nodes", "HOST,...",
            "Comma-separated list of hosts to create node certificates for, as in raft.initial-members but without ports. Use HOST+NAME to "
                + "add another name that clients use to reach the node.",
            defaultValue: "");
        ValueOption<string> site = new("--site", "NAME",
            "Name of the site these nodes belong to. Access rules can then refer to all of its nodes as group:NAME. Their certificates "
                + "share the host name NAME.regatta.internal, or default.regatta.internal without this option.",
            defaultValue: "");
        ValueOption<string> clients = new(
            "--clients", "NAME,...", "Comma-separated list of names to create client certificates for.", defaultValue: "");
        ValueOption<int> days = new(
            "--days", "DAYS",
            "Number of days the new certificates are valid, from 1 to 3650. The CA certificate is valid for ten years.", defaultValue: 365);
        Flag join = new("--join-ca", "Create join-ca.crt and join-ca.key, the separate CA for sites that join with a token.");
        Command command = new("create",
            "Create a CA and use it to sign node and client certificates, each written to FILE.crt and FILE.key. Run the command again to "
                + "add more.")
        {
            directory, nodes, site, clients, days, join,
        };
        command.SetAction(async (parsed, token) =>
        {
            if (parsed.GetValue(days) is not (>= 1 and <= 3650))
                throw CommandException.UsageError($"--days must be from 1 to 3650, not {parsed.GetValue(days)}");
            string root = Path.GetFullPath(parsed.GetValue(directory)!);
            string sharedHost = CertificateNames.SharedHostOf(parsed.GetValue(site) is { Length: > 0 } siteName ? siteName : "default");
            List<(string Name, string[] Hosts)> subjects =
            [
                .. CommaList.Split(parsed.GetValue(nodes)!).Select(static node => node.Split('+'))
                    .Select(names => (names[0], (string[])[.. WithLoopbackHosts(names), sharedHost])),
                .. CommaList.Split(parsed.GetValue(clients)!).Select(static client => (client, Array.Empty<string>())),
            ];
            if (subjects.Count == 0 && !parsed.GetValue(join))
                throw CommandException.UsageError(
                    "no certificates were requested", "specify hosts with --nodes, clients with --clients, or both");
            ValidateSubjectNames(subjects, root);
            BufferedOutput output = new(context.Output);
            Directory.CreateDirectory(root);
            if (parsed.GetValue(join))
                LoadOrCreateCa(root, JoinCaName, "Regatta join CA", context.Clock.GetUtcNow(), output).Dispose();
            foreach ((string name, string[] hosts) in subjects)
            {
                using CertificateAuthority authority = LoadOrCreateCa(root, CaName, "Regatta CA", context.Clock.GetUtcNow(), output);
                (string certificate, string key) = authority.Issue(
                    name, hosts, context.Clock.GetUtcNow(), TimeSpan.FromDays(parsed.GetValue(days)),
                    group: hosts.Length > 0 ? parsed.GetValue(site)! : "");
                WriteCertAndKey(root, name, certificate, key, output);
            }

            await output.FlushAsync(token);
            return ExitCode.Ok;
        });
        return command;
    }

    // Adds localhost to a node certificate's hosts, so that commands on the node's machine can connect over loopback. Skips this for a node
    // with a loopback address, because nodes that share a machine could then impersonate each other.
    public static string[] WithLoopbackHosts(string[] names)
    {
        if (IPAddress.TryParse(names[0], out IPAddress? address) && IPAddress.IsLoopback(address))
            return names;
        return [.. names, "localhost", "127.0.0.1"];
    }

    private static void ValidateSubjectNames(List<(string Name, string[] Hosts)> subjects, string root)
    {
        foreach ((string name, string[] hosts) in subjects)
        {
            // Allow wildcards: *.NAME matches all hosts directly below NAME, such as the pods of a Kubernetes service.
            if (hosts.FirstOrDefault(static host => Uri.CheckHostName(
                host.StartsWith("*.", StringComparison.Ordinal) ? host[2..] : host) == UriHostNameType.Unknown) is { } host)
                throw CommandException.UsageError(
                    $"\"{host}\" is not a valid host name or address", "list the hosts in --nodes without ports");
            if (name is CaName or JoinCaName)
                throw CommandException.UsageError(
                    $"\"{name}\" is reserved for a certificate authority; choose another node or client name");
            if (name is "." or ".." || name.AsSpan().IndexOfAny(Path.GetInvalidFileNameChars()) >= 0)
                throw CommandException.UsageError(
                    $"\"{name}\" is not a valid file name for a certificate; choose another node or client name");
            if (GetCertAndKeyPaths(root, name).FirstOrDefault(File.Exists) is { } existing)
                throw CommandException.UsageError(
                    $"{existing} already exists, so no certificates were created", "remove the old files first, or use a different --dir");
        }
    }

    private static string[] GetCertAndKeyPaths(string root, string name) =>
        [Path.Combine(root, name + ".crt"), Path.Combine(root, name + ".key")];

    private static CertificateAuthority LoadOrCreateCa(string root, string file, string name, DateTimeOffset now, BufferedOutput output)
    {
        string[] files = GetCertAndKeyPaths(root, file);
        if (files.Any(File.Exists))
            return CertificateAuthority.Load(files[0], files[1]);
        CertificateAuthority authority = CertificateAuthority.Create(name, now, CaLifetime);
        WriteCertAndKey(root, file, authority.Certificate, authority.Key, output);
        return authority;
    }

    private static void WriteCertAndKey(string root, string name, string certificate, string key, BufferedOutput output)
    {
        string[] files = GetCertAndKeyPaths(root, name);
        using (StreamWriter writer = new(FileModes.OpenPrivate(files[1], FileMode.CreateNew, FileShare.None)))
            writer.Write(key);
        File.WriteAllText(files[0], certificate);
        output.WriteLine(files[0]);
        output.WriteLine(files[1]);
    }
}
