using System.CommandLine;
using Google.Protobuf;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands;

/// <summary><c>regatta access</c>: manages access rules and client tokens.</summary>
internal static class AccessCommands
{
    private const string Read = "read";
    private const string Write = "write";
    private const string Admin = "admin";
    private const string Release = "release";
    private const string Hotfix = "hotfix";
    private const string Reject = "reject";
    private const string Follow = "follow";
    private const string Forward = "forward";
    private const string Promote = "promote";

    public static Command Create(CommonOptions common) => common.Connected(new Command(
        "access",
        "Manage access rules and tokens. Until you add a rule, anyone who can connect has full access. The first rule must be `regatta "
            + "access grant YOU '*' admin`, where YOU is the name in your client certificate or token.")
    {
        Change("grant", "Grant rights to an identity, replacing any rule it has for the same tables and prefix.", needsRights: true,
            common),
        Change("revoke", "Remove a rule and cancel any watches that depend on it.", needsRights: false, common),
        List(common),
        Token(common),
    });

    private static Command Change(string name, string description, bool needsRights, CommonOptions common)
    {
        Positional<string> who = new("WHO",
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
        Command command = new(name, description) { who, tables };
        if (needsRights)
            command.Add(rights);
        else
            command.Add(certificate);
        command.Add(prefix);
        return common.Runs(command, async (run, token) =>
        {
            AccessRule rule = new()
            {
                Who = run.Get(who),
                Tables = run.Get(tables),
                Prefix = ByteString.CopyFromUtf8(run.Get(prefix) ?? ""),
            };
            if (!needsRights && run.Get(certificate))
            {
                await KeyRevocation.RunAsync(run, rule, token);
                return;
            }

            if (needsRights)
                Set(rule, run.Get(rights));
            AccessChanged changed =
                needsRights ? await run.Client.Access.GrantAsync(rule, token) : await run.Client.Access.RevokeAsync(rule, token);
            await run.PrintFieldsAsync(("revision", changed.Revision));
            foreach (string note in changed.Notes)
                run.Warn(note);
        });
    }

    private static void Set(AccessRule rule, string rights)
    {
        foreach (string right in CommaList.Split(rights))
        {
            _ = right switch
            {
                Read => rule.Read = true,
                Write => rule.Write = true,
                Admin => rule.Admin = true,
                Release => rule.Release = true,
                Hotfix => rule.Hotfix = true,
                Reject => rule.Reject = true,
                Follow => rule.Follow = true,
                Forward => rule.Forward = true,
                Promote => rule.Promote = true,
                _ => throw CommandException.Usage(
                    $"\"{right}\" is not a known right",
                    $"use {Read}, {Write}, {Admin}, {Release}, {Hotfix}, {Reject}, {Follow}, {Forward} or {Promote}, "
                        + "or a comma-separated list of them"),
            };
        }
    }

    private static string Rights(AccessRule rule) => string.Join(',', new[]
    {
        rule.Read ? Read : null, rule.Write ? Write : null, rule.Admin ? Admin : null,
        rule.Release ? Release : null, rule.Hotfix ? Hotfix : null, rule.Reject ? Reject : null,
        rule.Follow ? Follow : null, rule.Forward ? Forward : null, rule.Promote ? Promote : null,
    }.OfType<string>());

    private static Command List(CommonOptions common)
    {
        Flag credentials = new("--credentials", "List the tokens with their expiry, and the revoked keys, instead of the rules.");
        Command command = new("list", "List access rules.") { credentials };
        return common.Runs(command, async (run, token) =>
        {
            ListAccessResponse reply = await run.Client.Access.ListAsync(token);
            if (run.Get(credentials))
            {
                await run.PrintRowsAsync(["kind", "who", "expires"], Credentials(reply));
                return;
            }

            await run.PrintRowsAsync(["who", "tables", "prefix", "rights"], reply.Rules.Select(
                static rule => (object[])[rule.Who, rule.Tables, rule.Prefix, Rights(rule)]));
        });
    }

    private static IEnumerable<object?[]> Credentials(ListAccessResponse reply)
    {
        // Version 1.0.0-rc.1 lists only the owners.
        foreach (TokenInfo token in reply.TokenDetails.Count > 0 ? reply.TokenDetails : reply.Tokens.Select(Permanent))
            yield return ["token", token.Who, token.ExpiryMs == 0 ? null : Time(token.ExpiryMs)];
        foreach (string hash in reply.RevokedKeys)
            yield return ["revoked key", hash, null];

        static TokenInfo Permanent(string who) => new() { Who = who };

        static string Time(long milliseconds) => Records.TimeText(DateTimeOffset.FromUnixTimeMilliseconds(milliseconds));
    }

    private static Command Token(CommonOptions common)
    {
        Positional<string> who = new("WHO", "The identity that owns the token.");
        ValueOption<string?> ttl = new("--ttl", "DURATION",
            "How long the token is valid, such as 12h or 90d. Without it, the token never expires. It cannot outlive your own token.");
        Command create = new("create", "Create a token that authenticates a client as WHO. The token is shown only once.") { who, ttl };
        common.Runs(create, async (run, token) =>
        {
            string created = run.Get(ttl) is { } lifetime
                ? await run.Client.Access.CreateTokenAsync(run.Get(who), Duration.ParseLifetime(lifetime, "--ttl"), token)
                : await run.Client.Access.CreateTokenAsync(run.Get(who), token);
            // The simple format prints only the token, so the output can be saved and passed to --token-file.
            await (run.Format() == OutputFormat.Simple ? run.Context.PrintLineAsync(created) : run.PrintFieldsAsync(("token", created)));
        });
        Command delete = new("delete", "Delete all of an identity's tokens, except the one used to run this command.") { who };
        common.Runs(delete, async (run, token) =>
        {
            AccessChanged changed = await run.Client.Access.DeleteTokensAsync(run.Get(who), token);
            await run.PrintFieldsAsync(("revision", changed.Revision));
        });
        return new Command("token", "Manage tokens for clients that have no certificate.") { create, delete };
    }
}
