using Microsoft.Extensions.DependencyInjection;
using Regatta.Server.Composition;
using Regatta.Server.Membership.Joining;

namespace Regatta.Server.Membership.Composition;

internal static class MembershipServices
{
    public static IServiceCollection AddMembership(this IServiceCollection services) => services
        .Add<RevocationRequestHandler>()
        .Add<FirstAccessRules>()
        .Add<SiteAdmin>()
        .Add<SiteInviter>()
        .Add<JoinTokenRedemption>();
}
