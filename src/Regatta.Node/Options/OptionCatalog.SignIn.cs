namespace Regatta.Node.Options;

public static partial class OptionCatalog
{
    private static OptionDefinition[] DefineSignIn() =>
    [
        Option("access.oidc-issuer", OptionKinds.Text, o => o.Oidc.Issuer, (o, v) => o with { Oidc = o.Oidc with { Issuer = v } },
            "Issuer URL of an OpenID Connect provider that people sign in with. Access rules name its users oidc:NAME and its groups "
                + "group:oidc:NAME."),
        Option("access.oidc-client-id", OptionKinds.Text, o => o.Oidc.ClientId, (o, v) => o with { Oidc = o.Oidc with { ClientId = v } },
            "Regatta's client ID at that provider. Tokens must name it as their audience."),
        Option("access.oidc-name-claim", OptionKinds.Text, o => o.Oidc.NameClaim, (o, v) => o with { Oidc = o.Oidc with { NameClaim = v } },
            "Claim that holds a user's name. Choose one that users cannot change. 'email' counts only if the provider has verified it."),
        Option("access.oidc-groups-claim", OptionKinds.Text, o => o.Oidc.GroupsClaim,
            (o, v) => o with { Oidc = o.Oidc with { GroupsClaim = v } },
            "Claim that lists a user's groups. Write a nested claim as a path, such as /realm_access/roles."),
        Option("access.oidc-scopes", OptionKinds.List, o => o.Oidc.Scopes, (o, v) => o with { Oidc = o.Oidc with { Scopes = v } },
            "Scopes to request besides openid. Defaults to those of profile, email, groups and offline_access that the provider lists."),
        Option("access.oidc-public-secret", OptionKinds.Text, o => o.Oidc.PublicSecret,
            (o, v) => o with { Oidc = o.Oidc with { PublicSecret = v } },
            "Client secret, only for Google, which requires one from public clients. Nodes tell it to anyone who asks."),
        Option("access.oidc-console-client-id", OptionKinds.Text, o => o.Oidc.ConsoleClientId,
            (o, v) => o with { Oidc = o.Oidc with { ConsoleClientId = v } },
            "Client ID of the web console, if the provider requires a separate client for browsers."),
        Option("access.oidc-console-public-secret", OptionKinds.Text, o => o.Oidc.ConsolePublicSecret,
            (o, v) => o with { Oidc = o.Oidc with { ConsolePublicSecret = v } },
            "Client secret for access.oidc-console-client-id. Nodes tell it to anyone who asks."),
        Option("access.oidc-issuers", OidcIssuerListParser.Kind, o => o.NamedIssuers, (o, v) => o with { NamedIssuers = v },
            "Further issuers, for programs such as CI jobs and pods: a list of ISSUER.SETTING=VALUE, or a map in the configuration file. "
                + "The settings are issuer, client-id, name-claim, groups-claim and keys-file. Access rules name the users "
                + "oidc.ISSUER:NAME and the groups group:oidc.ISSUER:NAME."),
    ];
}
