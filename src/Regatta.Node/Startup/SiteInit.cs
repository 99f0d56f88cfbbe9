using Regatta.Node.Options;
using Regatta.Security;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Membership;
using Regatta.Storage.DataDirectory;

namespace Regatta.Node.Startup;

/// <summary>Decides whether a node may create a leader site. The command checks what it knows, and the node checks again.</summary>
public static class SiteInit
{
    /// <summary>Returns a request for an administrator with a new permanent token, and that token.</summary>
    public static (SiteInitRequest Request, string Token) WithToken(string admin)
    {
        string token = StoredToken.Generate();
        return (new SiteInitRequest(admin, AccessRecords.HashToken(token)), token);
    }

    /// <returns>Why a node with these options must not follow the request, and what to do. Null if it may.</returns>
    public static string? Validate(NodeOptions options, SiteInitRequest request)
    {
        long firstNodeId = options.Members.Min(static member => member.NodeId);
        if (options.RaftNodeId != firstNodeId)
            return $"only node {firstNodeId} creates the site: run `regatta site init` there, and just start this node";
        if (options.RaftJoin)
            return $"a node with raft.join never creates a site: remove that option, and run `{FormatCommand(options)}`";
        if (request.Admin.Length == 0)
            return UsesTls(options) ? $"a site with TLS needs an administrator: run `{FormatCommand(options)}`" : null;
        if (FirstAccessRules.Validate(request) is { } problem)
            return $"{problem}: run `{FormatCommand(options, "NAME")}`";
        if (UsesTls(options) && request.TokenHash.Length == 0 && !VerifiesClients(options) && !SignsIn(request.Admin))
            return $"the node verifies no client certificates, so its administrator needs a token: run `{FormatCommand(options)}`";
        return null;
    }

    /// <returns>Why a node with an empty directory, and without a peer that has data, must wait. Null if it may create the site.</returns>
    internal static string? FindObstacle(NodeOptions options, SiteInitRequest? request)
    {
        long firstNodeId = options.Members.Min(static member => member.NodeId);
        if (request is not null && options.RaftNodeId == firstNodeId)
            return Validate(options, request);
        string step = options.RaftNodeId == firstNodeId
            ? $"run `{FormatCommand(options)}` on this machine"
            : $"start all nodes, and run `regatta site init` at node {firstNodeId}, whose log has the whole command";
        return $"the data directory {Path.GetFullPath(options.DataDirectory)} has no site. "
            + "If the site exists, check that the volume is mounted, and restart the node. "
            + $"To create a new, empty leader site, {step}";
    }

    private static bool UsesTls(NodeOptions options) =>
        options.Tls.ApiFiles.Certificate.Length > 0 || options.Tls.ReplicationFiles.Certificate.Length > 0;

    private static bool VerifiesClients(NodeOptions options) =>
        options.Tls.ApiFiles is { Certificate.Length: > 0, Authorities.Length: > 0 };

    private static bool SignsIn(string admin) =>
        OidcIdentityNames.IsReserved(admin.Replace(AccessRule.GroupPrefix, "", StringComparison.Ordinal));

    private static string FormatCommand(NodeOptions options) => FormatCommand(options, UsesTls(options) ? "NAME" : null);

    private static string FormatCommand(NodeOptions options, string? admin)
    {
        string command = $"regatta site init --data-dir {UntrustedText.ShellQuote(Path.GetFullPath(options.DataDirectory))}";
        if (admin is null)
            return command;
        return VerifiesClients(options) ? $"{command} --admin {admin}" : $"{command} --admin {admin} --with-token";
    }
}
