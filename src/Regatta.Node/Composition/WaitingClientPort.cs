using Microsoft.Extensions.Logging;
using Regatta.Api.Transport;
using Regatta.Node.Options;
using Regatta.Node.Startup;
using Regatta.Storage.DataDirectory;

namespace Regatta.Node.Composition;

/// <summary>Tells clients why a node waits for <c>regatta site init</c>. They would otherwise find the port closed.</summary>
internal sealed class WaitingClientPort(
    NodeOptions options, PortFactory ports, NodeCertificates certificates, Func<string> getReason, TimeProvider time,
    ILoggerFactory loggers)
{
    private const string OptionName = "api.address";

    // An empty node of an existing site joins it sooner. Its port stays closed, so that clients use the other nodes.
    private static readonly TimeSpan JoinTime = TimeSpan.FromSeconds(3);

    /// <summary>Listens until <paramref name="joining"/> has ended, if the directory awaits a request. Never throws.</summary>
    public async Task ServeAsync(NodeDirectory directory, Task joining)
    {
        if (!options.NeedsSiteInit || options.RaftJoin || directory.Identity.State != NodeState.New)
            return;
        if (options.HasOtherNodes)
            await joining.WaitAsync(JoinTime, time).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        if (joining.IsCompleted || SiteInit.FindObstacle(options, directory.ReadInitRequest()) is null)
            return;
        WebServer server = StartingServer.Build(
            OptionName, options.ApiAddress, ports.CreateTls(OptionName, certificates.ApiSecurity), getReason, ports.ClientConnections,
            loggers);
        // If the address is unusable, the real port reports that.
        await server.StartAsync(CancellationToken.None).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        await joining.ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        await ports.CloseAsync(server).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
    }
}
