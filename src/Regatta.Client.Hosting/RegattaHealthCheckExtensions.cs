using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Diagnostics.HealthChecks;
using Regatta.Protocol.V1;

namespace Regatta.Client.Hosting;

/// <summary>Registers a health check that tests whether the application's Regatta client can reach a node.</summary>
public static class RegattaHealthCheckExtensions
{
    /// <summary>Adds a health check that passes if the application's Regatta client can reach at least one node.</summary>
    public static IHealthChecksBuilder AddRegatta(this IHealthChecksBuilder builder, string name = "regatta")
    {
        ArgumentNullException.ThrowIfNull(builder);
        return builder.AddCheck<SiteHealthCheck>(name);
    }

    /// <summary>Reports healthy if any of the client's endpoints answers a request for the member list.</summary>
    private sealed class SiteHealthCheck(RegattaClient client) : IHealthCheck
    {
        public async Task<HealthCheckResult> CheckHealthAsync(HealthCheckContext context, CancellationToken cancellationToken = default)
        {
            try
            {
                MemberListResponse response = await client.Cluster.MembersAsync(cancellationToken);
                return HealthCheckResult.Healthy($"site {response.Cluster} answers");
            }
            catch (RegattaException e)
            {
                return new HealthCheckResult(context.Registration.FailureStatus, e.Message, e);
            }
        }
    }
}
