using Microsoft.Extensions.Diagnostics.HealthChecks;
using Regatta.Protocol.V1;

namespace Regatta.Client.Hosting;

/// <summary>Reports healthy if any of the client's endpoints answers a request for the member list.</summary>
internal sealed class SiteHealthCheck(RegattaClient client) : IHealthCheck
{
    public async Task<HealthCheckResult> CheckHealthAsync(HealthCheckContext context, CancellationToken cancellationToken = default)
    {
        try
        {
            MemberListResponse response = await client.Cluster.MembersAsync(cancellationToken).ConfigureAwait(false);
            return HealthCheckResult.Healthy($"site {response.Cluster} answers");
        }
        catch (RegattaException e)
        {
            return new HealthCheckResult(context.Registration.FailureStatus, e.Message);
        }
    }
}
