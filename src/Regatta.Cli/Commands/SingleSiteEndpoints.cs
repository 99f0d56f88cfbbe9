using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Protocol.V1;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands;

/// <summary>
/// Keeps a command that changes "this site" at one site. Without it, failover could carry the command to an endpoint of another site.
/// </summary>
/// <param name="Endpoints">The endpoints that answered as nodes of the site.</param>
internal sealed record SingleSiteEndpoints(SiteReport Site, Endpoint[] Endpoints)
{
    /// <exception cref="CommandException">The endpoints belong to several sites, or may do so.</exception>
    /// <exception cref="RegattaException">No endpoint names its site.</exception>
    public static async Task<SingleSiteEndpoints> FindAsync(ClientOptions connection, CancellationToken token)
    {
        EndpointSiteLookup[] responses =
            await Task.WhenAll(connection.Endpoints.Distinct().Select(endpoint => QuerySiteAsync(connection, endpoint, token)));
        SingleSiteEndpoints[] sites =
        [
            .. responses.Where(static response => response.Site is not null).GroupBy(static response => response.Site!.Id)
                .Select(static site => new SingleSiteEndpoints(site.First().Site!, [.. site.Select(static response => response.Endpoint)])),
        ];
        if (sites.Length == 0)
            throw responses.Select(static response => response.Error!).OrderBy(CliErrorPrinter.IsConnectionError).First();
        if (sites is not [var pin])
        {
            string siteList = string.Join(", ", sites.Select(static site => $"{site.Endpoints[0]} is in {site.Site.Name}"));
            throw CommandException.UsageError(
                $"the endpoints belong to several sites: {siteList}; nothing was changed",
                "list only the nodes of one site in --endpoints");
        }

        if (responses.TakeWhile(static response => response.Site is null).ToArray() is [_, ..] skipped)
            await pin.ThrowIfOutsideSiteAsync(skipped, connection, token);
        return pin;
    }

    /// <summary>Restricts a connection to the site. Nodes check the id too, because one address can lead to several sites.</summary>
    public ClientOptions RestrictToSite(ClientOptions connection) => connection with { Endpoints = Endpoints, ExpectedSiteId = Site.Id };

    private static async Task<EndpointSiteLookup> QuerySiteAsync(ClientOptions connection, Endpoint endpoint, CancellationToken token)
    {
        using RegattaClient client = new(connection with { Endpoints = [endpoint] });
        try
        {
            return new EndpointSiteLookup(endpoint, (await client.Site.SitesAsync(token)).Sites[0], Error: null);
        }
        catch (RegattaException e)
        {
            return new EndpointSiteLookup(endpoint, Site: null, e);
        }
    }

    // The operator means the site of the first endpoint. So each endpoint that was skipped must be the address of a node of this site.
    private async Task ThrowIfOutsideSiteAsync(EndpointSiteLookup[] skipped, ClientOptions connection, CancellationToken token)
    {
        using RegattaClient client = new(RestrictToSite(connection));
        IList<Member> members = (await client.Cluster.MembersAsync(token)).Members;
        if (skipped.FirstOrDefault(response => !IsMember(response.Endpoint, members)) is { } unknown)
        {
            throw new CommandException(
                ExitCode.Unreachable,
                $"cannot tell whether {unknown.Endpoint} is a node of {Site.Name}: {unknown.Error!.Message}; nothing was changed",
                $"if you mean {Site.Name}, put {Endpoints[0]} first in --endpoints");
        }
    }

    // Peers know only the Raft address of a node that is down. Its host is not enough, because a machine can run nodes of several sites.
    private static bool IsMember(Endpoint endpoint, IList<Member> members)
    {
        Endpoint[] advertised = Parse(members.SelectMany(static member => member.ClientURLs));
        Endpoint[] down = Parse(members.Where(static member => member.ClientURLs.Count == 0).SelectMany(static member => member.PeerURLs));
        if (advertised.Any(node => HasSameHost(node) && node.Port == endpoint.Port))
            return true;

        bool allUseThisPort = advertised.Length > 0 && advertised.All(node => node.Port == endpoint.Port);
        return allUseThisPort && down.Any(HasSameHost);

        bool HasSameHost(Endpoint node) => node.Host.Equals(endpoint.Host, StringComparison.OrdinalIgnoreCase);

        static Endpoint[] Parse(IEnumerable<string> urls) =>
            [.. urls.Select(static url => Endpoint.TryParse(url, out Endpoint? parsed, out _) ? parsed : null).OfType<Endpoint>()];
    }

    private sealed record EndpointSiteLookup(Endpoint Endpoint, SiteReport? Site, RegattaException? Error);
}
