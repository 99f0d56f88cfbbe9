using System.CommandLine;
using Google.Protobuf;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands;

internal static class AccessCommands
{
    private const string ReadRight = "read";
    private const string WriteRight = "write";
    private const string AdminRight = "admin";
    private const string ReleaseRight = "release";
    private const string HotfixRight = "hotfix";
    private const string RejectReleaseRight = "reject";
    private const string FollowRight = "follow";
    private const string ForwardRight = "forward";
    private const string PromoteRight = "promote";

    public static Command Create(CommonCliOptions common) => common.WithClientOptions(new Command(
        "access",
        "Manage access rules and tokens. Until you add a rule, anyone who can connect has full access. The first rule must be `regatta "
            + "access grant YOU '*' admin`, where YOU is the name in your client certificate or token.")
    {
        BuildGrantOrRevoke("grant", "Grant rights to an identity, replacing any rule it has for the same tables and prefix.", isGrant: true,
            common),
        BuildGrantOrRevoke("revoke", "Remove a rule and cancel any watches that depend on it.", isGrant: false, common),
        BuildList(common),
        BuildTokenCommand(common),
    });

    private static Command BuildGrantOrRevoke(string name, string description, bool isGrant, CommonCliOptions common)
    {
        Positional<string> identity = new("WHO",
            "The common name in a client certificate, or the owner of a token. Use group:NAME to match a certificate's organization, or "
                + "'*' to match everyone.");
        Positional<string> tables = new("TABLES",
            "A table name, a name prefix followed by *, or '*' for all tables. Use TABLE@draft for only the draft of a staged table.");
        Positional<string> rights = new("RIGHTS",
            "Comma-separated list of rights. Clients can have read, write, release, hotfix, reject, and admin (which includes them all). "
                + "A site's nodes can have follow, forward and promote, on '*' only.");
        ValueOption<string?> prefix = new("--prefix", "PREFIX", "Limit the rule to keys with this prefix.");
        Flag certificate = new("--certificate",
            "Revoke the key of a client or node for good, instead of a rule. WHO is its certificate file, or the SHA-256 of the public key "
                + "in hexadecimal. TABLES must be '*'.");
        Command command = new(name, description) { identity, tables };
        if (isGrant)
            command.Add(rights);
        else
            command.Add(certificate);
        command.Add(prefix);
        return common.SetAction(command, async (run, token) =>
        {
            AccessRule rule = new()
            {
                Who = run.Get(identity),
                Tables = run.Get(tables),
                Prefix = ByteString.CopyFromUtf8(run.Get(prefix) ?? ""),
            };
            if (!isGrant && run.Get(certificate))
            {
                await CertificateKeyRevocation.RunAsync(run, rule, token);
                return;
            }

            AccessChanged response;
            if (isGrant)
            {
                SetRights(rule, run.Get(rights));
                response = await run.Client.Access.GrantAsync(rule, token);
            }
            else
            {
                response = await run.Client.Access.RevokeAsync(rule, token);
            }

            await run.PrintFieldsAsync(("revision", response.Revision));
            foreach (string note in response.Notes)
                run.Warn(note);
        });
    }

    private static void SetRights(AccessRule rule, string rights)
    {
        foreach (string right in CommaList.Split(rights))
        {
            _ = right switch
            {
                ReadRight => rule.Read = true,
                WriteRight => rule.Write = true,
                AdminRight => rule.Admin = true,
                ReleaseRight => rule.Release = true,
                HotfixRight => rule.Hotfix = true,
                RejectReleaseRight => rule.Reject = true,
                FollowRight => rule.Follow = true,
                ForwardRight => rule.Forward = true,
                PromoteRight => rule.Promote = true,
                _ => throw CommandException.UsageError(
                    $"\"{right}\" is not a known right",
                    $"use {ReadRight}, {WriteRight}, {AdminRight}, {ReleaseRight}, {HotfixRight}, {RejectReleaseRight}, {FollowRight}, "
                        + $"{ForwardRight} or {PromoteRight}, or a comma-separated list of them"),
            };
        }
    }

    private static string FormatRights(AccessRule rule)
    {
        (bool IsGranted, string Name)[] rights =
        [
            (rule.Read, ReadRight),
            (rule.Write, WriteRight),
            (rule.Admin, AdminRight),
            (rule.Release, ReleaseRight),
            (rule.Hotfix, HotfixRight),
            (rule.Reject, RejectReleaseRight),
            (rule.Follow, FollowRight),
            (rule.Forward, ForwardRight),
            (rule.Promote, PromoteRight),
        ];
        return string.Join(',', rights.Where(static right => right.IsGranted).Select(static right => right.Name));
    }

    private static Command BuildList(CommonCliOptions common)
    {
        Flag credentials = new("--credentials", "List the tokens with their expiry, and the revoked keys, instead of the rules.");
        Command command = new("list", "List access rules.") { credentials };
        return common.SetAction(command, async (run, token) =>
        {
            ListAccessResponse reply = await run.Client.Access.ListAsync(token);
            if (run.Get(credentials))
            {
                await run.PrintRowsAsync(["kind", "who", "expires"], GetCredentialRows(reply));
                return;
            }

            await run.PrintRowsAsync(["who", "tables", "prefix", "rights"], reply.Rules.Select(
                static rule => (object[])[rule.Who, rule.Tables, rule.Prefix, FormatRights(rule)]));
        });
    }

    private static IEnumerable<object?[]> GetCredentialRows(ListAccessResponse reply)
    {
        foreach (TokenInfo token in reply.TokenDetails)
            yield return ["token", token.Who, token.ExpiryMs == 0 ? null : FormatTime(token.ExpiryMs)];
        foreach (string hash in reply.RevokedKeys)
            yield return ["revoked key", hash, null];

        static string FormatTime(long milliseconds) => ResultPrinter.FormatTime(DateTimeOffset.FromUnixTimeMilliseconds(milliseconds));
    }

    private static Command BuildTokenCommand(CommonCliOptions common)
    {
        Positional<string> identity = new("WHO", "The identity that owns the token.");
        ValueOption<string?> ttl = new("--ttl", "DURATION",
            "How long the token is valid, such as 12h or 90d. Without it, the token never expires. It cannot outlive your own token.");
        Command create =
            new("create", "Create a token that authenticates a client as WHO. The token is shown only once.") { identity, ttl };
        common.SetAction(create, async (run, token) =>
        {
            RegattaClient client = run.Client;
            string newToken;
            if (run.Get(ttl) is { } text)
            {
                TimeSpan lifetime = DurationArgument.Parse(text, "--ttl", TimeSpan.FromSeconds(1), DurationArgument.MaxAge);
                newToken = await client.Access.CreateTokenAsync(run.Get(identity), lifetime, token);
            }
            else
            {
                newToken = await client.Access.CreateTokenAsync(run.Get(identity), token);
            }

            // The simple format prints only the token, so the output can be saved and passed to --token-file.
            await (run.GetFormat() == OutputFormat.Simple
                ? run.Context.PrintLineAsync(newToken)
                : run.PrintFieldsAsync(("token", newToken)));
        });
        Command delete = new("delete", "Delete all of an identity's tokens, except the one used to run this command.") { identity };
        common.SetAction(delete, async (run, token) =>
        {
            AccessChanged response = await run.Client.Access.DeleteTokensAsync(run.Get(identity), token);
            await run.PrintFieldsAsync(("revision", response.Revision));
        });
        return new Command("token", "Manage tokens for clients that have no certificate.") { create, delete };
    }
}
