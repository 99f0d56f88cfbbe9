using Microsoft.Extensions.DependencyInjection;
using Regatta.Server.Composition;

namespace Regatta.Server.Access;

internal static class AccessServices
{
    public static IServiceCollection AddAccess(this IServiceCollection services) => services
        .Add<AccessPolicyCache>()
        .Add<LeaseAuthorizer>();
}
